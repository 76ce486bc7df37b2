/**
 * An answer that is kept for a while: nothing is read while nobody asks, and however many ask, reading takes only a small
 * share of the daemon's time.
 */
import { monotonicMs } from '../base/clock.ts';

/** An answer is kept for as many times the time that it took. */
const REST = 20;

export class Kept<T> {
  readonly #keptMs: number;
  readonly #read: () => Promise<T>;
  readonly #clock: () => number;
  #reading: Promise<T> | undefined;
  #last: { readonly value: T; readonly untilMs: number } | undefined;

  constructor(keptMs: number, read: () => Promise<T>, clock = monotonicMs) {
    this.#keptMs = keptMs;
    this.#read = read;
    this.#clock = clock;
  }

  async get(): Promise<T> {
    if (this.#last !== undefined && this.#clock() < this.#last.untilMs) return this.#last.value;
    this.#reading ??= this.#take();
    return this.#reading;
  }

  /** The last answer, unless it expired more than `overdueMs` ago. Starts to read a new one if that is due. */
  latest(overdueMs = Infinity): T | undefined {
    // Who waits for it gets the error.
    this.get().catch(() => undefined);
    const last = this.#last;
    return last !== undefined && this.#clock() - last.untilMs <= overdueMs ? last.value : undefined;
  }

  async #take(): Promise<T> {
    const beginMs = this.#clock();
    try {
      const value = await this.#read();
      const endMs = this.#clock();
      this.#last = { value, untilMs: endMs + Math.max(this.#keptMs, (endMs - beginMs) * REST) };
      return value;
    } finally {
      this.#reading = undefined;
    }
  }
}
