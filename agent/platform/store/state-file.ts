/**
 * Reads, validates and writes a JSON file in the state directory. Each kind of file declares its content, its
 * durability and its handling of damage in a `StateFormat`. Every file is an object with the key
 * `"version": 1`, which never changes: the directory as a whole has a format number (format-file.ts).
 */
import { renameSync } from 'node:fs';
import { dirname, join } from 'node:path';
import { z } from 'zod';
import type { Log } from '../base/log.ts';
import { reasonOf } from '../base/reason.ts';
import { makeDirectory, readIfAny, stateDirectoryError } from './disk.ts';
import type { FileChange } from './file-change.ts';
import { writerOf } from './state-writer.ts';
import type { OnWritten, StateWriter } from './state-writer.ts';

const versionSchema = z.object({ version: z.literal(1) });

interface StateContent<T> {
  /** Validates the file's JSON and converts it to the value. */
  readonly schema: z.ZodType<T>;
  /** The value of a file that is missing or damaged. */
  readonly empty: T;
  /** The inverse of `schema`. Without it, the value is written as it is. */
  readonly encode?: (value: NonNullable<T>) => object;
}

export interface StateFormat<T> extends StateContent<T> {
  /** The path relative to the state directory. */
  readonly name: string;
  /** Names the content in messages, for example "the network definitions". */
  readonly subject: string;
  /**
   * - `durable`: synced to disk, and a failure is thrown. Use it for state that is announced to other hosts
   *   afterwards.
   * - `required`: not synced, but a failure is thrown.
   * - `best-effort`: written in the background and not synced. A write is skipped if nothing changed, and a
   *   failed one is logged and repeated. The daemon works without the file.
   */
  readonly writing: 'durable' | 'required' | 'best-effort';
  /**
   * `ignore` logs and leaves the file for the next write to replace. `set-aside` also renames it to
   * `*.damaged`.
   */
  readonly ifDamaged: 'ignore' | 'set-aside' | { readonly refuse: (path: string) => Error };
  /**
   * An I/O error is thrown instead of being treated as damage, so that a failing disk does not reset the
   * state.
   */
  readonly failsOnReadError?: true;
  /** Returns the value that replaces a damaged file, from the text that could be read of it. */
  readonly salvage?: (text: string, path: string) => T;
  /** Ends the log message about a damaged file: what is lost, or how it is recovered. */
  readonly consequence?: string;
  /**
   * The file contains keys. The parser's message may quote them, so damage is logged as a warning without it.
   */
  readonly isSecret?: true;
}

/** The content of a file that has one list under one key. */
export function listUnder<E>(key: string, list: z.ZodType<readonly E[]>): StateContent<readonly E[]> {
  return {
    schema: z.object({ [key]: list }).transform((file) => file[key]!),
    empty: [],
    encode: (entries) => ({ [key]: entries }),
  };
}

/** The valid entries in the text of a damaged file. An entry is an object that contains no other object. */
export function intactEntries<E>(text: string, entry: z.ZodType<E>): E[] {
  return (text.match(/\{[^{}]*\}/g) ?? []).flatMap((each) => {
    try {
      return [entry.parse(JSON.parse(each))];
    } catch {
      return [];
    }
  });
}

function readableText(path: string): string {
  try {
    return readIfAny(path) ?? '';
  } catch {
    return '';
  }
}

export class StateFile<T> {
  readonly path: string;
  readonly #stateDir: string;
  readonly #format: StateFormat<T>;
  readonly #log: Partial<Pick<Log, 'warn' | 'error'>>;
  /** The text of the last best-effort write, unless it has failed. */
  #written = '';
  #isFailing = false;

  constructor(stateDir: string, format: StateFormat<T>, log: Partial<Pick<Log, 'warn' | 'error'>> = {}) {
    this.path = join(stateDir, format.name);
    this.#stateDir = stateDir;
    this.#format = format;
    this.#log = log;
  }

  /** Throws OverlaydError only if the format has `failsOnReadError` or refuses a damaged file. */
  read(): T {
    try {
      return this.#parse();
    } catch (error) {
      const salvaged = this.#format.salvage?.(readableText(this.path), this.path);
      this.#handleUnreadable(error as Error);
      if (salvaged) this.#restore(salvaged);
      return salvaged ?? this.#format.empty;
    }
  }

  /**
   * Like `read`, but never logs, throws or moves the file, so it is safe while a daemon uses the directory.
   */
  peek(): T {
    try {
      return this.#parse();
    } catch {
      return this.#format.empty;
    }
  }

  /** A write that is not best-effort waits for the disk, and throws OverlaydError. */
  write(value: NonNullable<T>): void {
    const { writing } = this.#format;
    const text = this.#textOf(value);
    if (writing === 'best-effort') return this.#tryWrite(text);
    try {
      if (writing === 'required') makeDirectory(dirname(this.path));
      this.#writer.now(this.#replacement(text));
    } catch (cause) {
      throw this.#errorOf(cause);
    }
  }

  /**
   * Writes a durable file in the background. Use it for changes that a timer or another host causes.
   * `onWritten` gets an OverlaydError after a failure, and the caller must then repeat the write.
   */
  writeLater(value: NonNullable<T>, onWritten: OnWritten): void {
    const change = this.#replacement(this.#textOf(value));
    this.#writer.later(change, (cause) => onWritten(cause && this.#errorOf(cause)));
  }

  /** Throws OverlaydError. */
  remove(): void {
    try {
      this.#writer.now({ type: 'remove', path: this.path });
      this.#written = '';
    } catch (cause) {
      throw this.#errorOf(cause);
    }
  }

  /** Removes the file in the background. Its name must never be used again. */
  removeLater(): void {
    this.#writer.later({ type: 'remove', path: this.path }, (error) => this.#noteResult(error, 'removed'));
  }

  get #writer(): StateWriter {
    return writerOf(this.#stateDir);
  }

  #replacement(text: string): FileChange {
    return { type: 'replace', path: this.path, text, isDurable: this.#format.writing === 'durable' };
  }

  #errorOf(cause: unknown): Error {
    return stateDirectoryError(`${this.#format.subject} in ${this.path}`, cause);
  }

  #textOf(value: NonNullable<T>): string {
    const { encode } = this.#format;
    return JSON.stringify({ version: 1, ...(encode?.(value) ?? value) });
  }

  #parse(): T {
    const pending = this.#writer.pending(this.path);
    const text = pending?.type === 'replace' ? pending.text : readIfAny(this.path);
    if (text === undefined) return this.#format.empty;
    const json: unknown = JSON.parse(text);
    versionSchema.parse(json);
    return this.#format.schema.parse(json);
  }

  #handleUnreadable(error: Error): void {
    const { path } = this;
    const { subject, writing, ifDamaged, failsOnReadError, consequence, isSecret } = this.#format;
    if (failsOnReadError && 'syscall' in error) throw this.#errorOf(error);
    if (typeof ifDamaged === 'object') throw ifDamaged.refuse(path);
    let message = `${subject} could not be read`;
    try {
      if (ifDamaged === 'set-aside') {
        renameSync(path, `${path}.damaged`);
        message += `, and the file was moved to ${path}.damaged`;
      }
    } catch {
      // The next write replaces the file.
    }
    if (consequence !== undefined) message += `; ${consequence}`;
    const level = isSecret || writing === 'best-effort' ? 'warn' : 'error';
    this.#log[level]?.(isSecret ? { path } : { path, error: error.message }, message);
  }

  /** The damaged file may have been moved, so a crash must not come before its replacement. */
  #restore(salvaged: NonNullable<T>): void {
    try {
      this.#writer.now(this.#replacement(this.#textOf(salvaged)));
    } catch (error) {
      this.#noteResult(error, 'written');
    }
  }

  #tryWrite(text: string): void {
    if (text === this.#written) return;
    this.#written = text;
    this.#writer.later(this.#replacement(text), (error) => {
      if (error !== undefined) this.#written = '';
      this.#noteResult(error, 'written');
    });
  }

  /** Logs only the first of consecutive failures. */
  #noteResult(error: unknown, action: 'written' | 'removed'): void {
    const wasFailing = this.#isFailing;
    this.#isFailing = error !== undefined;
    if (wasFailing || !this.#isFailing) return;

    const fields = { path: this.path, error: reasonOf(error) };
    this.#log.warn?.(fields, `${this.#format.subject} could not be ${action}`);
  }
}
