/**
 * Stores what the runtimes have reported about their attachments, in the journal of the endpoints.
 *
 * The record is the commit point of an attachment: it is written after every other step, and deleted before
 * them. An endpoint without a record is therefore a leftover, unless the journal is damaged. The records of
 * another boot are ignored, because no namespace has survived, and runtimes do not remove attachments after a
 * power failure.
 */
import { join } from 'node:path';
import { bootId } from '../../platform/base/boot-id.ts';
import { readEntries } from '../../platform/store/journal.ts';
import type { Journal } from '../../platform/store/journal.ts';
import { DOCKER_FILE } from '../../overlay/endpoints/endpoint-journal.ts';
import { attachmentSchema } from './schemas.ts';
import type { Attachment } from './schemas.ts';

/** Like an attachment, except that `ports` are the requested ports and not the published ones. */
export type AttachmentRecord = Readonly<Attachment>;

interface Stored {
  readonly boot?: string;
  readonly attachments: Attachment[];
}

export class AttachmentRecords {
  /** The records were written before the last reboot. */
  readonly isOfOtherBoot: boolean;
  /** A record may be missing although its attachment is complete. */
  readonly isDamaged: boolean;
  readonly #journal: Journal;
  readonly #records = new Map<string, AttachmentRecord>();

  /** Throws OverlaydError. */
  constructor(journal: Journal) {
    this.#journal = journal;
    const { boot = bootId(), attachments } = parseEntries([...this.#journal.entries()]);
    this.isOfOtherBoot = boot !== bootId();
    const rows = [...journal.entries()].filter(([kind]) => kind === 'attachment');
    this.isDamaged = journal.isDamaged || attachments.length < rows.length;
    for (const record of this.isOfOtherBoot ? [] : attachments) this.#records.set(record.id, record);
    // A crash during these steps makes the next run repeat them.
    for (const [kind, id] of this.#journal.entries())
      if (kind === 'attachment' && !this.#records.has(id)) this.#journal.delete(kind, id);
    this.#journal.put('boot', '', bootId());
  }

  get(id: string): AttachmentRecord | undefined {
    return this.#records.get(id);
  }

  list(): AttachmentRecord[] {
    return [...this.#records.values()];
  }

  /** Throws OverlaydError, and then changes nothing. */
  put(record: AttachmentRecord): void {
    this.#journal.put('attachment', record.id, record);
    this.#records.set(record.id, record);
  }

  /** Replaces a record without waiting for the disk. */
  putLater(record: AttachmentRecord): void {
    this.#journal.putLater('attachment', record.id, record);
    this.#records.set(record.id, record);
  }

  /** Throws OverlaydError, and then changes nothing. */
  delete(id: string): void {
    this.#journal.delete('attachment', id);
    this.#records.delete(id);
  }
}

/** The records of this boot. This changes no file, so the daemon may be running. */
export function readAttachmentRecords(stateDir: string): AttachmentRecord[] {
  const { boot, attachments } = parseEntries(readEntries(join(stateDir, DOCKER_FILE)));
  return boot === bootId() ? attachments : [];
}

function parseEntries(entries: ReturnType<typeof readEntries>): Stored {
  const values = (wanted: string): unknown[] =>
    entries.flatMap(([kind, , value]) => (kind === wanted ? [value] : []));
  const [boot] = values('boot');
  const attachments = values('attachment').flatMap((value) => attachmentSchema.safeParse(value).data ?? []);
  return { ...(typeof boot === 'string' && { boot }), attachments };
}
