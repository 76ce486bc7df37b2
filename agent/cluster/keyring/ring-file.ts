/**
 * `keyring.json`: the keys that were added by hand or by rotation, and the pending changes of all keys. They
 * are written to disk before any other host learns of them. Without the file, the host starts with the
 * operator's keys and fetches the rest.
 */
import { z } from 'zod';
import type { SavedRing } from '../../../proto/keyring/saved-ring.ts';
import { SecretKey } from '../../../proto/secret-key.ts';
import { sha256 } from '../../platform/crypto/aes-gcm.ts';
import type { Log } from '../../platform/base/log.ts';
import { StateFile } from '../../platform/store/state-file.ts';

/** The part of the format that both files with gossip keys share. */
export const KEY_FILE = {
  subject: 'the gossip keys',
  empty: undefined,
  writing: 'durable',
  ifDamaged: 'ignore',
  consequence: 'they will be fetched from other hosts',
  isSecret: true,
} as const;

const fingerprint = z.string().regex(/^[0-9a-f]{16}$/);
const keySchema = z
  .object({ key: z.base64(), origin: z.enum(['hand', 'rotated']) })
  .transform(({ key, origin }) => ({ key: new SecretKey(Buffer.from(key, 'base64'), sha256), origin }));
const plannedSchema = z.object({
  fingerprint,
  action: z.enum(['add', 'use', 'remove']),
  isRotated: z.boolean(),
  stamp: z.int().min(0),
  isMine: z.boolean(),
});
const fileSchema = z.object({
  /** Each key is validated separately, so that an invalid one does not cost the others. */
  keys: z.array(z.unknown()).max(64),
  planned: z.array(z.unknown()).max(1024),
  primary: fingerprint,
  base: fingerprint,
  primaryAgeMs: z.number().min(0),
  savedAtMs: z.number(),
  /** A stored file may lack it. */
  isRenewalDue: z.boolean().default(false),
});

export class RingFile extends StateFile<SavedRing | undefined> {
  constructor(stateDir: string, wall: () => number, log: Log) {
    const ringOf = (file: z.infer<typeof fileSchema>): SavedRing => {
      const keys = file.keys.flatMap((key) => read(keySchema, key));
      const planned = file.planned.flatMap((plan) => read(plannedSchema, plan));
      const count = file.keys.length + file.planned.length - keys.length - planned.length;
      if (count > 0) log.warn({ path: this.path, count }, 'some of the saved gossip keys could not be read');
      // If the clock was set back, the elapsed time counts as zero. If it was set forward, one rotation comes
      // early.
      const downtimeMs = Math.max(0, wall() - file.savedAtMs);
      return { ...file, keys, planned, primaryAgeMs: file.primaryAgeMs + downtimeMs };
    };
    const encode = ({ keys, ...saved }: SavedRing): object => ({
      ...saved,
      keys: keys.map(({ key, origin }) => ({ key: Buffer.from(key.reveal()).toString('base64'), origin })),
      savedAtMs: wall(),
    });
    const schema = fileSchema.transform(ringOf);
    super(stateDir, { ...KEY_FILE, name: 'keyring.json', schema, encode }, log);
  }
}

/** The valid entry in a list, or an empty list. */
function read<T>(schema: z.ZodType<T>, entry: unknown): T[] {
  try {
    return [schema.parse(entry)];
  } catch {
    return [];
  }
}
