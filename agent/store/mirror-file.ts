/**
 * A JSON file of the state directory that mirrors something in memory. The daemon works without the file, so a failure
 * to read or write it is logged and never thrown.
 */
import type { z } from 'zod';
import type { Log } from '../base/log.ts';
import { reasonOf } from '../base/reason.ts';
import { readState, replaceFile } from './state-file.ts';

export class MirrorFile<T> {
  readonly #path: string;
  readonly #schema: z.ZodType<T>;
  readonly #log: Pick<Log, 'warn'>;
  #written = '';
  #isFailing = false;

  constructor(path: string, schema: z.ZodType<T>, log: Pick<Log, 'warn'>) {
    this.#path = path;
    this.#schema = schema;
    this.#log = log;
  }

  /** Returns undefined if the file is missing or invalid. */
  read(): T | undefined {
    return readState(this.#path, this.#schema, ({ message }) =>
      this.#log.warn({ path: this.#path, error: message }, 'a state file cannot be read and is ignored'),
    );
  }

  /** Writes the value if it differs from the last one written. */
  write(value: T): void {
    const text = JSON.stringify(value);
    if (text === this.#written) return;
    try {
      replaceFile(this.#path, text);
      this.#written = text;
      this.#isFailing = false;
    } catch (error) {
      const fields = { path: this.#path, error: reasonOf(error) };
      if (!this.#isFailing)
        this.#log.warn(fields, 'a state file cannot be written; names may be missing after a restart');
      this.#isFailing = true;
    }
  }
}
