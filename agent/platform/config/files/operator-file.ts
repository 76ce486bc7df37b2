import { closeSync, fstatSync, openSync, readFileSync } from 'node:fs';
import { OverlaydError } from '../../base/errors.ts';
import { reasonOf } from '../../base/reason.ts';
import { ENCODING_HINT, decodeText, findUndecodable } from './text.ts';

/**
 * A file written by the operator that decides whom to trust: one entry per line; empty lines are ignored, and
 * a word that begins with # starts a comment. Mode and contents are read through one descriptor, so the file
 * cannot be swapped in between.
 */
export interface OperatorFileRules {
  /** Errors are OVL_code_UNREADABLE, _PERMISSIONS and _INVALID. */
  readonly code: string;
  /** The name of the file in the message "cannot read …". */
  readonly what: string;
  readonly maxBytes: number;
  /** Mode bits that only the owner may have. */
  readonly forbidden: number;
  readonly unreadableHint: (errno: string | undefined) => string;
  /** Describes the problem with a forbidden mode, and the fix. The message is appended to the path. */
  readonly exposed: (mode: number) => { readonly message: string; readonly hint: string };
  /** Hints for a path that is not a regular file, and for a file that is too large. */
  readonly noFileHint: string;
  readonly tooLargeHint: string;
}

export interface OperatorLine {
  readonly text: string;
  /** File and line, for errors. */
  readonly where: string;
}

/** `source` names the file in errors, whose code is OVL_code_INVALID. Throws OverlaydError. */
export function operatorLines(bytes: Uint8Array, source: string, code: string): OperatorLine[] {
  return decodeText(bytes)
    .split('\n')
    .flatMap((line, index) => {
      const text = line.replace(/(^|\s)#.*/s, '').trim();
      const where = `${source}:${index + 1}`;
      const undecodable = findUndecodable(text);
      if (undecodable === undefined) return text === '' ? [] : { text, where };

      const options = { hint: ENCODING_HINT, exitCode: 2 } as const;
      throw new OverlaydError(`OVL_${code}_INVALID`, `${where}: ${undecodable.message}`, options);
    });
}

export class OperatorFile {
  readonly #path: string;
  readonly #rules: OperatorFileRules;

  constructor(path: string, rules: OperatorFileRules) {
    this.#path = path;
    this.#rules = rules;
  }

  /** Throws OverlaydError, which never quotes the file. */
  lines(): OperatorLine[] {
    return operatorLines(this.#read(), this.#path, this.#rules.code);
  }

  #read(): Uint8Array {
    const { maxBytes, forbidden, noFileHint, tooLargeHint } = this.#rules;
    const fd = this.#open();
    try {
      const stat = fstatSync(fd);
      if (!stat.isFile()) throw this.#invalid('not a regular file', noFileHint);
      if ((stat.mode & forbidden) !== 0) throw this.#exposed(stat.mode & 0o777);
      if (stat.size > maxBytes) throw this.#invalid(`${stat.size} bytes is too large`, tooLargeHint);
      return readFileSync(fd);
    } finally {
      closeSync(fd);
    }
  }

  #open(): number {
    const { code, what, unreadableHint } = this.#rules;
    try {
      return openSync(this.#path, 'r');
    } catch (cause) {
      const { code: errno } = cause as NodeJS.ErrnoException;
      const message = `cannot read ${what} ${this.#path}: ${reasonOf(cause)}`;
      throw new OverlaydError(`OVL_${code}_UNREADABLE`, message, {
        hint: unreadableHint(errno),
        exitCode: errno === 'EACCES' ? 4 : 2,
        cause,
      });
    }
  }

  #exposed(mode: number): OverlaydError {
    const { code, exposed } = this.#rules;
    const { message, hint } = exposed(mode);
    return new OverlaydError(`OVL_${code}_PERMISSIONS`, `${this.#path} ${message}`, { hint, exitCode: 2 });
  }

  #invalid(message: string, hint: string): OverlaydError {
    const options = { hint, exitCode: 2 } as const;
    return new OverlaydError(`OVL_${this.#rules.code}_INVALID`, `${this.#path}: ${message}`, options);
  }
}
