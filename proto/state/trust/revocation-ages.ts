/**
 * Measures how old each revocation is. Its stamp cannot tell: in a closed cluster stamps only grow, so after
 * one wrong date all later stamps lie in the future.
 *
 * A host counts the time for which it has been running since it accepted a revocation, and stores that.
 * Members report their counts to each other, and the highest applies. No count exceeds the real age, so no
 * clock can shorten the time in which a revocation can be undone.
 */
import type { Revocation } from './revocation.ts';

/** For this long, a revoked host keeps its ranges, its address is banned, and no checkpoint drops it. */
export const RECENT_MS = 24 * 3_600_000;
/** A restart loses at most this much of the count. */
const STORE_EVERY_MS = 10 * 60_000;

export class RevocationAges {
  /** Increases when the ages must be stored again. */
  version = 0;
  /** The value of `#runningMs` at which each revocation had the age zero. */
  readonly #madeMs = new WeakMap<Revocation, number>();
  #newestMs = -Infinity;
  #startMs: number | undefined;
  #runningMs = 0;
  #storedMs = 0;

  /** Call with each input. */
  advance(now: number): void {
    this.#runningMs = now - (this.#startMs ??= now);
    if (this.#runningMs - this.#storedMs < STORE_EVERY_MS) return;
    if (this.#storedMs - this.#newestMs < RECENT_MS) this.version++;
    this.#storedMs = this.#runningMs;
  }

  /** The time for which this host has been running. */
  get runningMs(): number {
    return this.#runningMs;
  }

  /** Records that the revocation has at least this age. */
  note(revocation: Revocation, ageMs: number): void {
    const madeMs = this.#runningMs - ageMs;
    const knownMs = this.#madeMs.get(revocation);
    if (knownMs === undefined) this.#newestMs = Math.max(this.#newestMs, madeMs);
    else if (knownMs <= madeMs) return;
    else if (knownMs - madeMs >= STORE_EVERY_MS && this.isRecent(revocation)) this.version++;
    this.#madeMs.set(revocation, madeMs);
  }

  /**
   * Takes the stamp for a date, unless the age is known. This is for revocations that come without an age:
   * in an open cluster, or from a file that does not store it.
   */
  estimate(revocation: Revocation, wallMs: number, takenMs = wallMs): void {
    if (!this.#madeMs.has(revocation))
      this.note(revocation, Math.max(0, wallMs - Math.min(revocation.stamp, takenMs)));
  }

  of(revocation: Revocation): number {
    return Math.floor(this.#runningMs - (this.#madeMs.get(revocation) ?? this.#runningMs));
  }

  isRecent(revocation: Revocation): boolean {
    return this.of(revocation) < RECENT_MS;
  }
}
