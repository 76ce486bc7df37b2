/**
 * Reads, validates and writes a JSON file in the state directory. Each kind of file declares its content, its
 * durability and its handling of damage in a `StateFormat`. Every file is an object with the key
 * `"version": 1`.
 */
import { renameSync, rmSync } from 'node:fs';
import { dirname, join } from 'node:path';
import { z } from 'zod';
import type { Log } from '../base/log.ts';
import { reasonOf } from '../base/reason.ts';
import { makeDirectory, readIfAny, replaceFile, replaceFileDurably, stateDirectoryError } from './disk.ts';

const versionSchema = z.object({ version: z.literal(1) });

interface StateContent<T> {
  /** Validates the file's JSON and converts it to the value. */
  readonly schema: z.ZodType<T>;
  /** The value of a file that is missing or damaged. */
  readonly empty: T;
  /** The inverse of `schema`. Without it, the value is written as it is. */
  readonly encode?: (value: NonNullable<T>) => object;
  /** Passed to JSON.stringify. */
  readonly replacer?: (key: string, part: unknown) => unknown;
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
   * - `best-effort`: not synced, skipped if nothing changed, and a failure is logged. The daemon works
   *   without the file.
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
  readonly #format: StateFormat<T>;
  readonly #log: Partial<Pick<Log, 'warn' | 'error'>>;
  /** The text of the last successful best-effort write. */
  #written = '';
  #isFailing = false;

  constructor(stateDir: string, format: StateFormat<T>, log: Partial<Pick<Log, 'warn' | 'error'>> = {}) {
    this.path = join(stateDir, format.name);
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
      if (salvaged) this.#tryWrite(this.#textOf(salvaged));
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

  /** Returns false if a best-effort write failed. The other kinds of write throw OverlaydError. */
  write(value: NonNullable<T>): boolean {
    const { writing, subject } = this.#format;
    const text = this.#textOf(value);
    if (writing === 'best-effort') return this.#tryWrite(text);
    try {
      makeDirectory(dirname(this.path));
      (writing === 'durable' ? replaceFileDurably : replaceFile)(this.path, text);
      return true;
    } catch (cause) {
      throw stateDirectoryError(`${subject} in ${this.path}`, cause);
    }
  }

  /** Throws OverlaydError. */
  remove(): void {
    try {
      rmSync(this.path, { force: true });
      this.#written = '';
    } catch (cause) {
      throw stateDirectoryError(`${this.#format.subject} in ${this.path}`, cause);
    }
  }

  #textOf(value: NonNullable<T>): string {
    const { encode, replacer } = this.#format;
    return JSON.stringify({ version: 1, ...(encode?.(value) ?? value) }, replacer);
  }

  #parse(): T {
    const text = readIfAny(this.path);
    if (text === undefined) return this.#format.empty;
    const json: unknown = JSON.parse(text);
    versionSchema.parse(json);
    return this.#format.schema.parse(json);
  }

  #handleUnreadable(error: Error): void {
    const { path } = this;
    const { subject, writing, ifDamaged, failsOnReadError, consequence, isSecret } = this.#format;
    if (failsOnReadError && 'syscall' in error) throw stateDirectoryError(`${subject} in ${path}`, error);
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

  /** Logs only the first of consecutive failures. */
  #tryWrite(text: string): boolean {
    if (text === this.#written) return true;
    try {
      replaceFile(this.path, text);
      this.#written = text;
      this.#isFailing = false;
    } catch (error) {
      const fields = { path: this.path, error: reasonOf(error) };
      if (!this.#isFailing) this.#log.warn?.(fields, `${this.#format.subject} could not be written`);
      this.#isFailing = true;
    }
    return !this.#isFailing;
  }
}
