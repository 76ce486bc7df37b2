/** The context of every command: output streams, environment and exit code. */
import type { OverlaydError } from '../base/errors.ts';
import { wrapped } from './wrap.ts';

/** Exit codes are part of the public interface: scripts depend on them. */
export const EXIT = { good: 0, failed: 1, usage: 2, unreachable: 3, notPermitted: 4, notFound: 5 } as const;

export interface CliContext {
  /** Results, to stdout. A terminal gets them wrapped, unless they are `verbatim`, like JSON. */
  readonly out: (text: string, form?: 'verbatim') => void;
  /** Messages, to stderr. */
  readonly err: (text: string) => void;
  /** Environment of the process and of its children. */
  readonly environment: Record<string, string | undefined>;
  /** Stdout is a terminal and NO_COLOR is not set. */
  readonly colour: boolean;
  /**
   * The terminal's width in columns. Undefined if stdout is not a terminal; tables are then printed in full.
   */
  readonly width?: number | undefined;
  /** The same for stderr. */
  readonly errWidth?: number | undefined;
  exitCode: number;
}

export function processContext(): CliContext {
  const noColour = process.env['NO_COLOR'] ?? '';
  return wrapping({
    out: (text) => void process.stdout.write(text),
    err: (text) => void process.stderr.write(text),
    environment: process.env,
    colour: process.stdout.isTTY && noColour === '',
    get width() {
      return columnsOf(process.stdout);
    },
    get errWidth() {
      return columnsOf(process.stderr);
    },
    exitCode: EXIT.good,
  });
}

/** A terminal that was opened for a script has no size. */
function columnsOf({ isTTY, columns }: NodeJS.WriteStream): number | undefined {
  return isTTY ? columns || Infinity : undefined;
}

/** Makes the context wrap what it prints to a terminal. */
export function wrapping(context: CliContext): CliContext {
  const { out, err } = context;
  return Object.assign(context, {
    out: (text, form) => out(form === 'verbatim' ? text : wrapped(text, context.width)),
    err: (text) => err(wrapped(text, context.errWidth)),
  } satisfies Partial<CliContext>);
}

/** Every user-visible error is printed as message, hint and code. */
export function renderError({ message, hint, code }: OverlaydError): string {
  const lines = [`overlayd: ${message}`, ...(hint === undefined ? [] : [`  ${hint}`]), `  (${code})`];
  return `${lines.join('\n')}\n`;
}
