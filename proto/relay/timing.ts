/** Timing of route probes, in milliseconds unless the comment says otherwise. */
export interface RouteTiming {
  /** Interval between probes of the current path while there is traffic. Longer with many active peers. */
  readonly everyMs: number;
  /** That interval while messages are at least this far apart. A relay is still found within a second. */
  readonly sparseMs: number;
  /** Interval between probes of a relayed peer's direct path without traffic. */
  readonly idleMs: number;
  /** No search starts in this time after a peer appeared: it may not know this host yet. */
  readonly meetMs: number;
  /** How long a peer counts as active after something was sent to it. */
  readonly activeForMs: number;
  /** An answer is overdue after twice the round-trip time, within these limits. */
  readonly leastWaitMs: number;
  readonly mostWaitMs: number;
  /** Interval and number of probes in a search. */
  readonly retryMs: number;
  readonly retries: number;
  /** After the first answer through a relay, time to wait for a faster relay or the direct path. */
  readonly graceMs: number;
  /** Pause before the next search if nothing answered: the first, and the longest. */
  readonly searchMs: number;
  readonly searchMostMs: number;
  /** The longest pause if no direct path can exist. */
  readonly searchRelayOnlyMs: number;
  /** Number of relays probed in a search. */
  readonly candidates: number;
  /**
   * Direct answers in a row before the direct path is used again. Doubles, up to `answersMost`, if the path
   * fails again soon.
   */
  readonly answers: number;
  readonly answersMost: number;
  /** After the direct path worked for this long, `answers` applies again. */
  readonly steadyMs: number;
}

export const DEFAULT_ROUTE_TIMING: RouteTiming = {
  everyMs: 250,
  sparseMs: 700,
  idleMs: 1_000,
  meetMs: 3_000,
  activeForMs: 2_000,
  leastWaitMs: 100,
  mostWaitMs: 1_000,
  retryMs: 40,
  retries: 6,
  graceMs: 80,
  searchMs: 250,
  searchMostMs: 30_000,
  searchRelayOnlyMs: 1_500,
  candidates: 6,
  answers: 4,
  answersMost: 64,
  steadyMs: 60_000,
};
