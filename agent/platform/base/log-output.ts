/**
 * Writes log lines to stdout without waiting for them. A file, journald and Docker's log driver all stall
 * with their disk, and the logging thread also serves DNS and gossip.
 */
import { fstatSync, writeFile, writeFileSync } from 'node:fs';

/** Starts a write, and calls `done` when it has ended. */
type Sink = (text: string, done: (error?: Error | null) => void) => void;

/** Further lines are dropped while this many characters wait. */
export const WAITING_MAX = 1 << 20;
const DRAIN_MAX_MS = 1_000;

export class LogOutput {
  /** Gets the number of lost lines when the output works again. */
  onLoss: (count: number) => void = () => undefined;
  readonly #sink: Sink;
  readonly #onDrained = new Set<() => void>();
  #waiting: string[] = [];
  #waitingLength = 0;
  #lostCount = 0;
  #isWriting = false;
  /** The current write has outlasted a call of `drained`. */
  #isStalled = false;

  constructor(sink: Sink) {
    this.#sink = sink;
  }

  write(line: string): void {
    if (this.#waitingLength >= WAITING_MAX) {
      this.#lostCount++;
      return;
    }

    this.#waiting.push(line);
    this.#waitingLength += line.length;
    if (!this.#isWriting) this.#writeWaiting();
  }

  /** Resolves when all lines are written, or after a second. Later output then cannot overtake them. */
  async drained(): Promise<void> {
    if (!this.#isWriting || this.#isStalled) return;
    await new Promise<void>((resolve) => {
      const end = (): void => {
        clearTimeout(timer);
        this.#onDrained.delete(end);
        this.#isStalled = this.#isWriting;
        resolve();
      };
      const timer = setTimeout(end, DRAIN_MAX_MS);
      this.#onDrained.add(end);
    });
  }

  /** Removes and returns the lines whose write has not begun. */
  takeWaiting(): string[] {
    this.#waitingLength = 0;
    return this.#waiting.splice(0);
  }

  #writeWaiting(): void {
    const lines = this.takeWaiting();
    this.#isWriting = lines.length > 0;
    if (!this.#isWriting) return this.#onDrained.forEach((end) => end());

    this.#sink(lines.join(''), (error) => {
      this.#isStalled = false;
      if (error) this.#lostCount += lines.length;
      this.#writeWaiting();

      const count = this.#lostCount;
      if (error || count === 0) return;
      this.#lostCount = 0;
      this.onLoss(count);
    });
  }
}

let shared: LogOutput | undefined;

/** The output that all logs of this process share. */
export function standardOutput(): LogOutput {
  return (shared ??= openStandardOutput());
}

function openStandardOutput(): LogOutput {
  // Node's stream never blocks on a pipe or a socket. It does on a file or a terminal.
  const stats = fstatSync(1);
  const output = new LogOutput(
    stats.isFIFO() || stats.isSocket()
      ? (text, done) => process.stdout.write(text, done)
      : (text, done) => writeFile(1, text, done),
  );

  // After an uncaught exception, the last lines are the most useful ones.
  process.on('exit', () => {
    try {
      writeFileSync(1, output.takeWaiting().join(''));
    } catch {
      // The output is full or closed.
    }
  });
  return output;
}
