/**
 * `attached.json`: the networks that have a TAP on this host, so that a restart opens the same TAPs again.
 */
import { z } from 'zod';
import { listUnder } from '../../../platform/store/state-file.ts';
import type { StateFile, StateFormat } from '../../../platform/store/state-file.ts';

const attachmentSchema = z.object({
  network: z.string().regex(/^[0-9a-f]{32}$/),
  tap: z.string(),
  byHand: z.boolean(),
});
/** A TAP for a whole network, to which containers are attached (macvlan). */
export type Attachment = z.infer<typeof attachmentSchema>;

export const ATTACHMENT_FILE: StateFormat<readonly Attachment[]> = {
  name: 'attached.json',
  subject: 'the list of attached networks',
  ...listUnder('attached', z.array(attachmentSchema).max(1024)),
  writing: 'durable',
  ifDamaged: 'ignore',
};

export type AttachmentFile = StateFile<readonly Attachment[]>;
