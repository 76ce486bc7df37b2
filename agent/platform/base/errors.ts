/** Errors shown to the user: what went wrong, why, and how to fix it. */
import { withoutTokens } from './token-text.ts';

export interface OverlaydErrorOptions {
  /** How to fix it, one sentence in the imperative. */
  readonly hint?: string;
  readonly details?: Readonly<Record<string, unknown>>;
  readonly cause?: unknown;
  /**
   * Exit code when this error ends the process: 1 failed, 2 usage, 3 unreachable, 4 not permitted, 5 not
   * found.
   */
  readonly exitCode?: number;
}

/** Thrown by an operation as a whole, logged once, and printed by the CLI as message, hint and code. */
export class OverlaydError extends Error {
  /** Stable, for programs: `OVL_CONFIG_INVALID`, `OVL_PORT_TAKEN`, … */
  readonly code: string;
  readonly hint: string | undefined;
  readonly details: Readonly<Record<string, unknown>>;
  readonly exitCode: number;

  constructor(code: string, message: string, options: OverlaydErrorOptions = {}) {
    // Messages quote the user's input, which may be a join token in the wrong place.
    super(withoutTokens(message), options.cause === undefined ? undefined : { cause: options.cause });
    this.name = 'OverlaydError';
    this.code = code;
    this.hint = options.hint && withoutTokens(options.hint);
    this.details = options.details ?? {};
    this.exitCode = options.exitCode ?? 1;
  }

  /** A copy with another message or hint, for a caller that knows more about the situation. */
  reworded({ message = this.message, hint = this.hint }: { message?: string; hint?: string }): OverlaydError {
    const { code, details, cause, exitCode } = this;
    return new OverlaydError(code, message, {
      ...(hint !== undefined && { hint }),
      details,
      cause,
      exitCode,
    });
  }
}

/** Message and hint in one text. */
export function sentence({ message, hint }: OverlaydError): string {
  return hint === undefined ? message : `${message}. ${hint}`;
}
