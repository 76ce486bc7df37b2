/**
 * Turns the body of Docker's response with a container's log into whole lines.
 *
 * Docker cuts a line into messages of 16 kB, and puts a timestamp before each. Without a terminal, each
 * message is a frame with a header, and standard output and standard error take turns. All texts here are
 * bytes in Latin-1, so that a log in any encoding passes unchanged.
 */
const HEADER_BYTES = 8;
/** Such as "2030-01-31T12:00:00.000000000Z ". */
const TIMESTAMP_BYTES = 31;
const MESSAGE_MAX_BYTES = TIMESTAMP_BYTES + (16 << 10);
/** A longer line is printed as several. */
const LINE_MAX_BYTES = 1 << 20;
/** Docker reports its own failure to read the log in this channel. */
const DOCKER_CHANNEL = 3;

export interface LogLine {
  readonly timestamp: string;
  /** Without the line feed. */
  readonly text: string;
}

export class LogLines {
  /** The timestamp of the latest message. */
  latest: string | undefined;
  /** Why Docker has ended the log early. */
  failure: string | undefined;
  readonly #hasTerminal: boolean;
  /** The beginning of a line, by channel. */
  readonly #unfinished = new Map<number, LogLine>();
  #rest = Buffer.alloc(0);

  constructor(hasTerminal: boolean) {
    this.#hasTerminal = hasTerminal;
  }

  /** Returns the lines that `chunk` completes. */
  push(chunk: Uint8Array): LogLine[] {
    this.#rest = Buffer.concat([this.#rest, chunk]);
    const lines: LogLine[] = [];
    for (let message = this.#next(); message !== undefined; message = this.#next())
      lines.push(...this.#add(...message));
    return lines;
  }

  /** Returns the last lines, which lack a line feed. */
  end(): LogLine[] {
    const hasMessage = this.#hasTerminal && this.#rest.length > 0;
    const lines = hasMessage ? this.#add(0, this.#rest.toString('latin1')) : [];
    return [...lines, ...this.#unfinished.values()];
  }

  #next(): [channel: number, message: string] | undefined {
    const rest = this.#rest;
    const start = this.#hasTerminal ? 0 : HEADER_BYTES;
    if (rest.length <= start) return undefined;
    const end = this.#hasTerminal
      ? Math.min(rest.indexOf('\n') + 1 || Infinity, MESSAGE_MAX_BYTES)
      : HEADER_BYTES + rest.readUInt32BE(4);
    if (rest.length < end) return undefined;
    this.#rest = rest.subarray(end);
    return [this.#hasTerminal ? 0 : rest[0]!, rest.toString('latin1', start, end)];
  }

  #add(channel: number, message: string): LogLine[] {
    if (channel === DOCKER_CHANNEL) {
      this.failure = message.trim();
      return [];
    }
    const [stamp = '', own] = /^(\d{4}-[\d:T-]{14}\.\d{9}Z) /.exec(message) ?? [];
    if (own !== undefined && own > (this.latest ?? '')) this.latest = own;
    const { timestamp = own ?? '', text = '' } = this.#unfinished.get(channel) ?? {};
    const texts = (text + message.slice(stamp.length)).split('\n');
    const last = texts.pop()!;

    this.#unfinished.delete(channel);
    if (last.length >= LINE_MAX_BYTES) texts.push(last);
    else if (last !== '') this.#unfinished.set(channel, { timestamp, text: last });
    return texts.map((each) => ({ timestamp, text: each }));
  }
}
