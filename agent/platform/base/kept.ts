/**
 * Caches the result of an expensive read. Nothing is read without a request, and reading takes only a small
 * share of the daemon's time, however many requests arrive.
 */
import { setTimeout as delay } from 'node:timers/promises';
import { monotonicMs } from './clock.ts';

/** A result is cached for at least this multiple of the time that the read took. */
const REST = 20;
/** The first response of a visit waits this long for a slow read, so that the page usually opens complete. */
const PATIENCE_MS = 1_000;

/**
 * The cost clock of a read that asks other hosts: the time for which the main thread has been busy, without
 * the wait for a silent host.
 */
export const busyMs = (): number => performance.eventLoopUtilization().active;

export class Kept<T> {
  readonly #keptMs: number;
  readonly #read: () => Promise<T>;
  readonly #clock: () => number;
  readonly #costClock: () => number;
  #reading: Promise<T> | undefined;
  #last: { readonly value: T; readonly untilMs: number } | undefined;

  /** `costClock` measures the time that a read takes. */
  constructor(keptMs: number, read: () => Promise<T>, clock = monotonicMs, costClock = clock) {
    this.#keptMs = keptMs;
    this.#read = read;
    this.#clock = clock;
    this.#costClock = costClock;
  }

  async get(): Promise<T> {
    if (this.#last !== undefined && this.#clock() < this.#last.untilMs) return this.#last.value;
    this.#reading ??= this.#take();
    return this.#reading;
  }

  /**
   * Returns the cached result, unless it expired more than `overdueMs` ago. Starts a new read if it has
   * expired.
   */
  latest(overdueMs = Infinity): T | undefined {
    // Callers that await `get` receive the error.
    this.get().catch(() => undefined);
    const last = this.#last;
    return last !== undefined && this.#clock() - last.untilMs <= overdueMs ? last.value : undefined;
  }

  /** Starts a read if one is due, and waits briefly if `latest` has no result. */
  async prepare(overdueMs: number): Promise<void> {
    if (this.latest(overdueMs) !== undefined) return;
    await Promise.race([this.get(), delay(PATIENCE_MS, undefined, { ref: false })]);
  }

  async #take(): Promise<T> {
    const beginMs = this.#costClock();
    try {
      const value = await this.#read();
      const restMs = (this.#costClock() - beginMs) * REST;
      this.#last = { value, untilMs: this.#clock() + Math.max(this.#keptMs, restMs) };
      return value;
    } finally {
      this.#reading = undefined;
    }
  }
}
