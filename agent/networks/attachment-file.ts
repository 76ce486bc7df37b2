/** Saves this host's TAPs for whole networks over a restart. */
import { dirname, join } from 'node:path';
import { mkdirSync } from 'node:fs';
import { z } from 'zod';
import { readState, replaceFile, stateFolderError } from '../store/state-file.ts';
import type { Log } from '../base/log.ts';

const attachmentSchema = z.object({
  network: z.string().regex(/^[0-9a-f]{32}$/),
  tap: z.string(),
  byHand: z.boolean(),
});
/** A TAP for a whole network, to which containers are attached (macvlan). */
export type Attachment = z.infer<typeof attachmentSchema>;
const fileSchema = z.object({ version: z.literal(1), attached: z.array(attachmentSchema).max(1024) });

export class AttachmentFile {
  readonly #path: string;
  readonly #log: Pick<Log, 'error'>;

  constructor(stateDir: string, log: Pick<Log, 'error'>) {
    this.#path = join(stateDir, 'attached.json');
    this.#log = log;
  }

  read(): readonly Attachment[] {
    const path = this.#path;
    const file = readState(path, fileSchema, ({ message }) =>
      this.#log.error({ path, error: message }, 'cannot read a file in the state directory'),
    );
    return file?.attached ?? [];
  }

  /** Throws OverlaydError. */
  write(attached: readonly Attachment[]): void {
    try {
      mkdirSync(dirname(this.#path), { recursive: true, mode: 0o700 });
      replaceFile(this.#path, JSON.stringify({ version: 1, attached }));
    } catch (cause) {
      throw stateFolderError(`this host's network attachments in ${this.#path}`, cause);
    }
  }
}
