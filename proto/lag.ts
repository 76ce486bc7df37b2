/**
 * Estimates how long a message currently waits until this host handles it. The lag is 0 on a healthy host.
 *
 * A host that is short of CPU runs its timers late, and before it reads the responses that wait in its
 * sockets. Its peers often share the shortage. So time-outs grow by the lag for each hop of a message.
 */

/** Shorter delays are normal, and every time-out allows for them. */
const MIN_MS = 50;
/** The limit ensures that a host that is always late still detects failures. */
const MAX_MS = 4000;
/** A longer delay is a pause, as of a suspended machine, and predicts no further delays. */
export const PAUSE_MS = 20_000;
/** A delay fades within this multiple of its length. */
const FADE = 10;
/** From this many members on, a change of the cluster can keep a slow host busy for minutes. */
export const MANY_MEMBERS = 32;
/** See `isCautious`. */
const CAUTION = { delayMs: 200, forMs: 60_000, patienceMs: 3_000 };
/** See `lastPingMs`. */
const LAST_PING_MS = { short: 20_000, long: 180_000 };
/** With a longer lag, a probe takes so long that the outage which it has met may be over. */
const SLOW_PROBE_LAG_MS = 500;

export class Lag {
  #endMs = -Infinity;
  #lateMs = -Infinity;

  note(now: number, delayMs: number): void {
    if (delayMs < MIN_MS || delayMs > PAUSE_MS) return;
    if (delayMs >= CAUTION.delayMs) this.#lateMs = now;
    this.#endMs = Math.max(this.#endMs, now + FADE * Math.min(delayMs, MAX_MS));
  }

  /**
   * Whether this host should leave accusations to the punctual members. If none is punctual, the busiest
   * host of a large cluster is far later than this one.
   */
  isCautious(now: number, members: number): boolean {
    return members >= MANY_MEMBERS && now - this.#lateMs < CAUTION.forMs;
  }

  /** How long a cautious host waits at least before it repeats a request. It is 0 for any other host. */
  patienceMs(now: number, members: number): number {
    return this.isCautious(now, members) ? CAUTION.patienceMs + 2 * this.ms(now) : 0;
  }

  /**
   * How long the ack of one more ping may take after a failed probe, before this host accuses the peer.
   * `isPeerRunning`: its daemon is slow or frozen, but has not crashed.
   */
  lastPingMs(now: number, members: number, isPeerRunning: boolean): number {
    if (this.isCautious(now, members))
      return isPeerRunning || this.ms(now) > MAX_MS / 2 ? LAST_PING_MS.long : LAST_PING_MS.short;
    if (isPeerRunning && members >= MANY_MEMBERS) return LAST_PING_MS.short;
    return this.ms(now) > SLOW_PROBE_LAG_MS ? 2 * this.ms(now) : 0;
  }

  ms(now: number): number {
    return Math.max(0, this.#endMs - now) / FADE;
  }
}
