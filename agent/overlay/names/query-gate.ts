/**
 * Limits the rate of one container's DNS queries, over UDP and TCP together. Queries above the rate wait in a
 * bounded queue.
 */
import { TokenBucket } from '../../../proto/token-bucket.ts';
import { monotonicMs } from '../../platform/base/clock.ts';
import { QUERIES_PER_SECOND } from './redirection.ts';

/** The length of the queue. A client that waits for responses before it sends more queries never fills it. */
const QUEUE_MAX = 1_024;
const RETRY_MS = 5;

export class QueryGate {
  readonly #isReady: () => boolean;
  // The rate limit in the kernel is twice as high, so that a flood reaches this limit and is counted.
  readonly #allowance = new TokenBucket(QUERIES_PER_SECOND / 2, QUERIES_PER_SECOND / 2);
  readonly #queue: (() => void)[] = [];
  #timer: NodeJS.Timeout | undefined;

  /** Queries also wait while `isReady` returns false. */
  constructor(isReady: () => boolean) {
    this.#isReady = isReady;
  }

  /**
   * Calls `handle` now or later, in order of arrival. Returns false, and never calls it, if the queue is
   * full.
   */
  admit(handle: () => void): boolean {
    if (this.#queue.length === QUEUE_MAX) return false;
    if (this.#queue.length === 0 && this.#mayPass()) handle();
    else {
      this.#queue.push(handle);
      this.#timer ??= setTimeout(() => this.#release(), RETRY_MS);
    }
    return true;
  }

  /** Charges extra work against the rate limit, measured in queries. */
  charge(queries: number): void {
    this.#allowance.spend(monotonicMs(), queries);
  }

  /** Calls the waiting handlers, which must check whether their socket is still open. */
  close(): void {
    clearTimeout(this.#timer);
    for (const handle of this.#queue.splice(0)) handle();
  }

  #mayPass(): boolean {
    return this.#isReady() && this.#allowance.take(monotonicMs(), 1);
  }

  #release(): void {
    while (this.#queue.length > 0 && this.#mayPass()) this.#queue.shift()!();
    this.#timer = this.#queue.length === 0 ? undefined : setTimeout(() => this.#release(), RETRY_MS);
  }
}

/** Resolves to true after the gate has called `onTurn`, or to false if its queue is full. */
export function turnAt(gate: Pick<QueryGate, 'admit'>, onTurn?: () => void): Promise<boolean> {
  return new Promise((resolve) => {
    const isAdmitted = gate.admit(() => {
      onTurn?.();
      resolve(true);
    });
    if (!isAdmitted) resolve(false);
  });
}
