/**
 * The log: one line per event on stdout, as JSON (the default without a terminal) or text.
 *
 * Levels: error = an operator must act; warn = may become an error; info = state changes only; debug and
 * trace are free.
 * Never logs per packet. Field names come from a fixed vocabulary, so that saved searches keep working.
 * Key material is redacted by field name in the first two levels of an event, and join tokens wherever they
 * appear.
 */
import { pino } from 'pino';
import type { DestinationStream } from 'pino';
import { OverlaydError } from './errors.ts';
import { isJournal, withPriority } from './journal-priority.ts';
import type { LogFormat, LogLevel } from './log-options.ts';
import { standardOutput } from './log-output.ts';
import { withoutTokens } from './token-text.ts';

/** The part of pino in use, restricted to the fields of the vocabulary. */
export interface Log {
  level: string;
  error(fields: LogFields, message: string): void;
  warn(fields: LogFields, message: string): void;
  info(fields: LogFields, message: string): void;
  debug(fields: LogFields, message: string): void;
  trace(fields: LogFields, message: string): void;
}

/** A log whose level and format can change at run time. */
export interface ChangeableLog extends Log {
  format: LogFormat;
}

/** The vocabulary: fields that an event may have besides its message. */
export interface LogFields {
  /** Node name of another host. */
  readonly peer?: string;
  /** Node name of the host that relays traffic to the peer. */
  readonly relay?: string;
  /** Underlay address, `IP` or `IP:PORT`. */
  readonly addr?: string;
  /** Member state: `alive`, `suspect`, `dead`, `left`. */
  readonly state?: string;
  readonly network?: string;
  readonly vni?: number;
  readonly tap?: string;
  readonly container?: string;
  /** MTU in bytes of a TAP or of the path to a peer, and its previous value. */
  readonly mtu?: number;
  readonly before?: number;
  readonly mac?: string;
  readonly ip?: string;
  /** The other side of a conflict: an address, a network name and its VNI, several node names. */
  readonly other?: string;
  readonly standing?: string;
  readonly standingVni?: number;
  readonly owners?: readonly string[];
  /** A table operation, and the number of rows. */
  readonly op?: string;
  readonly rows?: number;
  /** Node name of the host that sent the record. */
  readonly by?: string;
  /** Fingerprint of a gossip key or of a host's identity key. Secret keys are never logged. */
  readonly fingerprint?: string;
  /** ID of an invitation. Tokens are never logged. */
  readonly invitation?: string;
  /** The path of an HTTP request, or of a file. */
  readonly path?: string;
  /** Why: a drop reason, a close reason. */
  readonly reason?: string;
  readonly count?: number;
  /** Number of similar events suppressed since the last one logged. */
  readonly suppressed?: number;
  readonly durationMs?: number;
  /** Time until the next attempt. */
  readonly retryMs?: number;
  /** What failed, in words, where a stack trace adds nothing. */
  readonly error?: string | undefined;
  /** The error thrown; logged with code and hint, or with its stack. */
  readonly err?: unknown;
}

const SECRETS = ['key', 'keys', 'keyring', 'psk', 'secret', 'privateKey', 'sessionKey', 'password'];

/** The default destination is stdout (log-output.ts). */
export function createLog(
  options: { readonly level: LogLevel; readonly format: LogFormat },
  destination?: DestinationStream,
): ChangeableLog {
  let { format } = options;
  const hasPriorities = destination === undefined && isJournal(1);
  const output = destination ?? standardOutput();
  const chosen: DestinationStream = {
    write(json) {
      const line = withoutTokens(format === 'text' ? asText(json) : json);
      output.write(
        hasPriorities ? withPriority((JSON.parse(json) as { level: LogLevel }).level, line) : line,
      );
    },
  };
  const log = pino(
    {
      level: options.level,
      base: null,
      timestamp: pino.stdTimeFunctions.isoTime,
      formatters: { level: (label) => ({ level: label }) },
      serializers: { err: describeError },
      redact: { paths: SECRETS.flatMap((name) => [name, `*.${name}`, `*.*.${name}`]), censor: '[redacted]' },
    },
    chosen,
  );
  if (destination === undefined)
    standardOutput().onLoss = (count) =>
      log.warn({ count }, 'log lines were lost, because the output was blocked or full');
  return Object.defineProperty(log, 'format', {
    get: () => format,
    set: (wanted: LogFormat) => {
      format = wanted;
    },
  }) as unknown as ChangeableLog;
}

/** OverlaydErrors are logged with code and hint, unexpected errors with their stack. */
function describeError(error: unknown): unknown {
  if (error instanceof OverlaydError) {
    const { code, message, hint } = error;
    return { code, message, ...(hint !== undefined && { hint }) };
  }
  if (error instanceof Error) return { message: error.message, stack: error.stack };
  return error;
}

/** Control characters, line breaks, and the characters that reorder the text around them. */
const UNPRINTABLE = /[\p{Cc}\p{Zl}\p{Zp}\p{Bidi_Control}]/gu;

/** `12:00:00.000 info  joined peer=b addr=192.0.2.2:7946` */
function asText(json: string): string {
  const { level, time, msg, ...fields } = JSON.parse(json) as Record<string, unknown>;
  const clock = String(time).slice(11, 23);
  const rest = Object.entries(fields).map(([name, value]) => ` ${name}=${fieldText(value)}`);
  return `${clock} ${String(level).padEnd(5)} ${typeof msg === 'string' ? oneLine(msg) : ''}${rest.join('')}\n`;
}

/** Unquoted where unambiguous, otherwise as JSON. */
function fieldText(value: unknown): string {
  return typeof value === 'string' && /^[\w.:/[\]@%+-]+$/.test(value)
    ? value
    : escaped(JSON.stringify(value));
}

/** JSON itself escapes only the first 32 control characters. */
function escaped(json: string): string {
  return json.replaceAll(UNPRINTABLE, (char) => `\\u${char.charCodeAt(0).toString(16).padStart(4, '0')}`);
}

/** Messages may quote a peer or the name of a container. */
function oneLine(text: string): string {
  return text.replaceAll(UNPRINTABLE, ' ');
}
