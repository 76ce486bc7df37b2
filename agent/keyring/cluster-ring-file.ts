/** Keeps the gossip keys of a closed cluster over a restart. Without the file, a member fetches them again. */
import { rmSync } from 'node:fs';
import { join } from 'node:path';
import { z } from 'zod';
import { GENERATION_MAX } from '../../proto/keyring/cluster-key.ts';
import type { SavedClusterRing } from '../../proto/keyring/cluster-ring.ts';
import { RING_MAX } from '../../proto/memberlist/keyring.ts';
import { SecretKey } from '../../proto/secret-key.ts';
import { wallMs } from '../base/clock.ts';
import type { Log } from '../base/log.ts';
import { sha256 } from '../crypto/aes-gcm.ts';
import { keepDurably, readState, stateFolderError } from '../store/state-file.ts';

const keySchema = z.object({
  key: z.base64().transform((key) => new SecretKey(Buffer.from(key, 'base64'), sha256)),
  basis: z.string().regex(/^([0-9a-f]{48})?$/),
  generation: z.int().min(0).max(GENERATION_MAX),
});
const fileSchema = z.object({
  version: z.literal(1),
  keys: z.array(keySchema).max(RING_MAX),
  /** When this host got its newest key, ms since 1970. */
  newestAtMs: z.number(),
  adoption: z.enum(['open', 'keyring']).optional(),
});

export class ClusterRingFile {
  readonly #path: string;
  readonly #log: Log;

  constructor(stateDir: string, log: Log) {
    this.#path = join(stateDir, 'cluster-keys.json');
    this.#log = log;
  }

  read(): SavedClusterRing | undefined {
    // The validation error may quote a key, so it is not logged.
    const file = readState(this.#path, fileSchema, () =>
      this.#log.warn(
        { path: this.#path },
        'saved gossip keys could not be read; they will be fetched from other hosts',
      ),
    );
    if (file === undefined) return undefined;
    return { keys: file.keys, ageMs: Math.max(0, wallMs() - file.newestAtMs), adoption: file.adoption };
  }

  /** Throws OverlaydError. */
  write({ keys, ageMs, adoption }: SavedClusterRing): void {
    const plain = keys.map((held) => ({ ...held, key: Buffer.from(held.key.reveal()).toString('base64') }));
    const file = { version: 1, keys: plain, newestAtMs: Math.round(wallMs() - ageMs), adoption };
    keepDurably(this.#path, 'gossip keys', JSON.stringify(file));
  }

  /** Throws OverlaydError. */
  remove(): void {
    try {
      rmSync(this.#path, { force: true });
    } catch (cause) {
      throw stateFolderError(`gossip keys in ${this.#path}`, cause);
    }
  }
}
