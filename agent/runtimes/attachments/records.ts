/**
 * Stores what the runtimes have reported about their attachments, beside the endpoints of the store.
 *
 * The record is the commit point of an attachment: it is written after every other step, and deleted before them. An
 * endpoint without a record is therefore a leftover. The records of another boot are ignored, because no namespace has
 * survived, and runtimes do not remove attachments after a power failure.
 */
import { z } from 'zod';
import { bootId } from '../../platform/base/boot-id.ts';
import type { Log } from '../../platform/base/log.ts';
import { StateFile } from '../../platform/store/state-file.ts';
import type { StateFormat } from '../../platform/store/state-file.ts';
import { attachmentSchema } from './schemas.ts';
import type { Attachment } from './schemas.ts';

/** Like an attachment, except that `ports` are the requested ports and not the published ones. */
export type AttachmentRecord = Readonly<Attachment>;

const fileSchema = z.object({ boot: z.string(), attachments: z.array(attachmentSchema) });

const FORMAT: StateFormat<z.infer<typeof fileSchema> | undefined> = {
  name: 'namespaces.json',
  subject: 'the attachments of network namespaces',
  schema: fileSchema,
  empty: undefined,
  writing: 'required',
  ifDamaged: 'set-aside',
  failsOnReadError: true,
  consequence: 'restart their containers',
};

export class AttachmentRecords {
  /** The file was written before the last reboot. */
  readonly isOfOtherBoot: boolean;
  readonly #file: StateFile<z.infer<typeof fileSchema> | undefined>;
  readonly #boot = bootId();
  #records: ReadonlyMap<string, AttachmentRecord>;

  /** Throws OverlaydError. */
  constructor(stateDir: string, log: Log) {
    this.#file = new StateFile(stateDir, FORMAT, log);
    const { boot = this.#boot, attachments = [] } = this.#file.read() ?? {};
    this.isOfOtherBoot = boot !== this.#boot;
    this.#records = new Map(this.isOfOtherBoot ? [] : attachments.map((record) => [record.id, record]));
    // Otherwise the next run would take the leftovers of this run for those of the earlier boot.
    if (this.isOfOtherBoot) this.#file.remove();
  }

  get(id: string): AttachmentRecord | undefined {
    return this.#records.get(id);
  }

  list(): AttachmentRecord[] {
    return [...this.#records.values()];
  }

  /** Throws OverlaydError, and then changes nothing. */
  put(record: AttachmentRecord): void {
    this.#write(new Map(this.#records).set(record.id, record));
  }

  /** Throws OverlaydError, and then changes nothing. */
  delete(id: string): void {
    const rest = new Map(this.#records);
    if (rest.delete(id)) this.#write(rest);
  }

  #write(records: ReadonlyMap<string, AttachmentRecord>): void {
    this.#file.write({ boot: this.#boot, attachments: [...records.values()] });
    this.#records = records;
  }
}
