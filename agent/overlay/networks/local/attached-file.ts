/**
 * `attached.json`: the networks that have a TAP on this host, so that a restart opens the same TAPs again.
 */
import { z } from 'zod';
import { listUnder } from '../../../platform/store/state-file.ts';
import type { StateFile, StateFormat } from '../../../platform/store/state-file.ts';

const storedTapSchema = z.object({
  network: z.string().regex(/^[0-9a-f]{32}$/),
  tap: z.string(),
  byHand: z.boolean(),
});
/** A TAP for a whole network, to which containers are attached (macvlan). */
export type StoredTap = z.infer<typeof storedTapSchema>;

export const ATTACHED_FILE: StateFormat<readonly StoredTap[]> = {
  name: 'attached.json',
  subject: 'the list of attached networks',
  ...listUnder('attached', z.array(storedTapSchema).max(1024)),
  writing: 'durable',
  ifDamaged: 'ignore',
};

export type AttachedFile = StateFile<readonly StoredTap[]>;
