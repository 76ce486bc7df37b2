/** Limits the rate of one container's DNS queries, over UDP and TCP together. Queries above the rate wait in a bounded queue. */
import { TokenBucket } from '../../proto/token-bucket.ts';
import { monotonicMs } from '../base/clock.ts';
import { QUERIES_PER_SECOND } from './redirection.ts';

/** A client that waits for responses before it sends more queries loses none. */
const HELD_MAX = 1_024;
const HELD_MS = 5;

export class QueryGate {
  readonly #isReady: () => boolean;
  // The kernel lets twice as much through, so that a flood is counted here.
  readonly #allowance = new TokenBucket(QUERIES_PER_SECOND / 2, QUERIES_PER_SECOND / 2);
  readonly #held: (() => void)[] = [];
  #timer: NodeJS.Timeout | undefined;

  /** Queries also wait while `isReady` returns false. */
  constructor(isReady: () => boolean) {
    this.#isReady = isReady;
  }

  /** Calls `handle` now or later, in order of arrival. Returns false, and never calls it, if the queue is full. */
  admit(handle: () => void): boolean {
    if (this.#held.length === HELD_MAX) return false;
    if (this.#held.length === 0 && this.#mayPass()) handle();
    else {
      this.#held.push(handle);
      this.#timer ??= setTimeout(() => this.#release(), HELD_MS);
    }
    return true;
  }

  /** Counts work that costs as much as this number of further queries. */
  charge(queries: number): void {
    this.#allowance.spend(monotonicMs(), queries);
  }

  /** Calls the waiting handlers, which must check whether their socket is still open. */
  close(): void {
    clearTimeout(this.#timer);
    for (const handle of this.#held.splice(0)) handle();
  }

  #mayPass(): boolean {
    return this.#isReady() && this.#allowance.take(monotonicMs(), 1);
  }

  #release(): void {
    while (this.#held.length > 0 && this.#mayPass()) this.#held.shift()!();
    this.#timer = this.#held.length === 0 ? undefined : setTimeout(() => this.#release(), HELD_MS);
  }
}
