/**
 * Separates the drops at the start of a host, container or session from drops that indicate a fault. The reasons are the same, so a short burst counts
 * as normal, and the rest of a long or large burst as a problem.
 */

/**
 * not-a-member, fast-path-refused: a new host sends before its address is known here. no-session: frames come before the first handshake has
 * finished. write-failed: a broadcast reaches a container whose interface is not up yet.
 */
const REASONS = ['not-a-member', 'fast-path-refused', 'no-session', 'write-failed'];
const BURST_MAX_MS = 15_000;
const BURST_MAX_DROPS = 1_000;
/** A pause of this length ends a burst. */
const PAUSE_MS = 10_000;

interface Tally {
  total: number;
  transient: number;
  lastDropMs: number;
  burst: { readonly startMs: number; readonly totalBefore: number };
}

export class TransientDrops {
  readonly #tallies = new Map<string, Tally>(
    REASONS.map((reason) => [
      reason,
      { total: 0, transient: 0, lastDropMs: -Infinity, burst: { startMs: 0, totalBefore: 0 } },
    ]),
  );

  /** Call every few seconds with the totals of all reasons. Returns the part of each total that was transient. */
  update(now: number, drops: Readonly<Record<string, number>>): Record<string, number> {
    for (const [reason, tally] of this.#tallies) {
      const total = drops[reason] ?? 0;
      if (total <= tally.total) continue;
      if (now - tally.lastDropMs >= PAUSE_MS) tally.burst = { startMs: now, totalBefore: tally.total };
      const { startMs, totalBefore } = tally.burst;
      if (now - startMs <= BURST_MAX_MS)
        tally.transient += Math.max(0, Math.min(total, totalBefore + BURST_MAX_DROPS) - tally.total);
      tally.total = total;
      tally.lastDropMs = now;
    }
    return Object.fromEntries(Array.from(this.#tallies, ([reason, { transient }]) => [reason, transient]));
  }
}
