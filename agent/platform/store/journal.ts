/**
 * A table on disk as an append-only journal: one JSON line `[kind, key, value]` per change, null for a
 * deletion; the last line of a key counts. It is compacted when most lines are outdated. A failed write (full
 * disk) leaves no partial line, and later writes still work.
 *
 * A line cut short by a crash is the last one and is ignored, because that change was never acknowledged. All
 * lines survive a crash of the daemon, except those of `putLater` that were still waiting for the disk.
 *
 * A new key also survives a power failure, because the address ranges are synced, and an address without its
 * endpoint would count as never used. Later changes and deletions are synced only with the next new key: no
 * container runs after a boot, so their loss leaves only rows to clean up.
 */
import {
  closeSync,
  constants,
  fdatasyncSync,
  ftruncateSync,
  openSync,
  statSync,
  writeFileSync,
} from 'node:fs';
import { dirname } from 'node:path';
import { makeDirectory, readIfAny, replaceFile, replaceFileDurably, stateDirectoryError } from './disk.ts';
import type { FileChange } from './file-change.ts';
import { writerOf } from './state-writer.ts';

const SLACK_LINES = 256;
/** `putLater` drops further changes while this many characters wait for the disk. */
const TAIL_MAX = 4 << 20;

type Line = readonly [kind: string, key: string, value: unknown];

/**
 * Must write everything or throw; it may leave a part. writeSync is not enough, as it may write a part and
 * succeed.
 */
type Append = (fd: number, text: string) => void;

export interface JournalOptions {
  readonly write?: Append;
  /** False for a table that ends with the boot, and so need not survive a power failure. */
  readonly isDurable?: boolean;
}

export class Journal {
  /** A line could not be read at the start, so an entry may be missing or outdated. */
  readonly isDamaged: boolean;
  readonly #path: string;
  readonly #write: Append;
  readonly #isDurable: boolean;
  readonly #subject: string;
  readonly #live = new Map<string, Line>();
  #lines = 0;
  #rewriteAt = 0;
  #sizeBytes = 0;
  /** The lines of `putLater` that belong at `#sizeBytes`, and may not be written yet. */
  #tail = '';
  /** The compaction that runs in the background. The tail waits for it. */
  #compaction: FileChange | undefined;
  #fd = -1;
  #isClosed = false;

  /**
   * `subject` names the content in messages. Throws OverlaydError when the file cannot be read or written.
   */
  constructor(
    path: string,
    subject: string,
    { write = writeFileSync, isDurable = true }: JournalOptions = {},
  ) {
    this.#subject = subject;
    this.#path = path;
    this.#write = write;
    this.#isDurable = isDurable;
    try {
      makeDirectory(dirname(path));
      const texts = textsOf(path);
      const lines = linesOf(texts);
      this.isDamaged = lines.length < texts.length;
      for (const line of lines) this.#apply(line);
      this.#rewrite();
    } catch (error) {
      throw stateDirectoryError(subject, error);
    }
  }

  *entries(): Generator<Line> {
    yield* this.#live.values();
  }

  put(kind: string, key: string, value: unknown): void {
    this.#append([kind, key, value]);
  }

  delete(kind: string, key: string): void {
    if (this.#live.has(`${kind} ${key}`)) this.#append([kind, key, null]);
  }

  /**
   * Writes in the background, and never throws. Use it for a change that the next run can learn again. The
   * value null deletes the key.
   */
  putLater(kind: string, key: string, value: unknown): void {
    if (this.#isClosed || this.#tail.length > TAIL_MAX) return;
    const line: Line = [kind, key, value];
    this.#apply(line);
    this.#lines++;
    this.#tail += `${JSON.stringify(line)}\n`;
    this.#writeTailLater();
  }

  /** Makes all changes survive a power failure. */
  sync(): void {
    try {
      if (this.#fd >= 0) fdatasyncSync(this.#fd);
    } catch (error) {
      throw stateDirectoryError(this.#subject, error);
    }
  }

  /** Later writes are refused, because the next run may already have the file. */
  close(): void {
    this.#isClosed = true;
    this.#release();
  }

  #release(): void {
    if (this.#fd >= 0) closeSync(this.#fd);
    this.#fd = -1;
  }

  #append(line: Line): void {
    const text = `${JSON.stringify(line)}\n`;
    try {
      if (this.#isClosed) throw new Error('the journal is closed');
      this.#finishCompaction();
      // The file was replaced, and the new one could not be opened then.
      if (this.#fd < 0) this.#fd = openSync(this.#path, 'a', 0o600);
      this.#writeTail();
      this.#write(this.#fd, text);
      if (this.#isDurable && !this.#live.has(`${line[0]} ${line[1]}`)) fdatasyncSync(this.#fd);
    } catch (error) {
      this.#takeBack();
      throw stateDirectoryError(this.#subject, error);
    }
    this.#apply(line);
    this.#lines++;
    this.#sizeBytes += Buffer.byteLength(text);
    if (this.#lines > this.#rewriteAt) this.#shorten();
  }

  #tailChange(): FileChange {
    return { type: 'append', path: this.#path, text: this.#tail, offset: this.#sizeBytes };
  }

  #writeTail(): void {
    if (this.#tail === '') return;
    writerOf(dirname(this.#path)).now(this.#tailChange());
    this.#noteTailWritten();
  }

  #writeTailLater(): void {
    if (this.#tail === '' || this.#compaction !== undefined) return;

    const writer = writerOf(dirname(this.#path));
    writer.later(this.#tailChange(), (error) => {
      if (error !== undefined) return this.#takeBack();
      // A further line may have been added since.
      if (writer.pending(this.#path) !== undefined) return;
      this.#noteTailWritten();
      if (this.#lines > this.#rewriteAt && !this.#isClosed) this.#shortenLater();
    });
  }

  #noteTailWritten(): void {
    this.#sizeBytes += Buffer.byteLength(this.#tail);
    this.#tail = '';
  }

  /** Removes a partial line, so that the next one does not follow it. */
  #takeBack(): void {
    try {
      if (this.#fd >= 0) ftruncateSync(this.#fd, this.#sizeBytes);
    } catch {
      // The original write error is more useful than this one.
    }
  }

  /** Compacts the journal. The line that triggered this has been written already. */
  #shorten(): void {
    try {
      this.#rewrite();
    } catch {
      this.#rewriteAt = this.#lines + SLACK_LINES;
    }
  }

  /** The old and the new file have the same entries, so the journal continues with either. */
  #shortenLater(): void {
    // It is durable in any journal, because the writer would repeat another kind of change after a failure.
    const change: FileChange = { type: 'replace', path: this.#path, text: this.#liveText(), isDurable: true };
    this.#compaction = change;
    this.#release();
    this.#resetLines();

    writerOf(dirname(this.#path)).later(change, () => {
      if (this.#compaction !== change) return;
      try {
        this.#noteCompactionEnded();
      } catch {
        // The next `put` repeats the compaction, and reports the error.
      }
      this.#writeTailLater();
    });
  }

  #finishCompaction(): void {
    if (this.#compaction === undefined) return;
    writerOf(dirname(this.#path)).now(this.#compaction);
    this.#noteCompactionEnded();
  }

  #noteCompactionEnded(): void {
    this.#sizeBytes = statSync(this.#path).size;
    // With O_CREAT, this call would wait for a frozen file system.
    if (!this.#isClosed) this.#fd = openSync(this.#path, constants.O_WRONLY | constants.O_APPEND);
    this.#compaction = undefined;
  }

  #liveText(): string {
    return [...this.#live.values()].map((line) => `${JSON.stringify(line)}\n`).join('');
  }

  #resetLines(): void {
    this.#lines = this.#live.size;
    this.#rewriteAt = 2 * this.#lines + SLACK_LINES;
  }

  #apply(line: Line): void {
    const id = `${line[0]} ${line[1]}`;
    if (line[2] === null) this.#live.delete(id);
    else this.#live.set(id, line);
  }

  #rewrite(): void {
    // A failure may come after the file was replaced, so the next append opens it again.
    this.#release();
    try {
      (this.#isDurable ? replaceFileDurably : replaceFile)(this.#path, this.#liveText());
    } finally {
      this.#sizeBytes = statSync(this.#path, { throwIfNoEntry: false })?.size ?? 0;
    }
    this.#resetLines();
    this.#fd = openSync(this.#path, 'a', 0o600);
  }
}

/** The current entries of a journal. This only reads the file, so a daemon may have it open. */
export function readEntries(path: string): Line[] {
  const last = new Map(linesOf(textsOf(path)).map((line) => [`${line[0]} ${line[1]}`, line]));
  return [...last.values()].filter(([, , value]) => value !== null);
}

function textsOf(path: string): string[] {
  return (readIfAny(path) ?? '').split('\n').filter(Boolean);
}

function linesOf(texts: readonly string[]): Line[] {
  return texts.flatMap((line) => {
    try {
      const read: unknown = JSON.parse(line);
      return isLine(read) ? [read] : [];
    } catch {
      return [];
    }
  });
}

function isLine(read: unknown): read is Line {
  return (
    Array.isArray(read) && read.length === 3 && typeof read[0] === 'string' && typeof read[1] === 'string'
  );
}
