/**
 * The packet loss of a path: a moving average over some 32 probes that are small enough to pass.
 *
 * An idle path has two probes a minute, and a silent one is probed faster. A plain average would therefore
 * show a short outage as heavy loss for half an hour. So an outage counts only while it lasts, unless outages
 * recur, and loss that has ended also decays with time.
 */
export const LOSS_WEIGHT = 1 / 32;
/** This many consecutive lost probes are an outage. Random loss explains two only on a lossy path. */
const OUTAGE_PROBES = { clean: 2, lossy: 3 };
const CLEAN_BELOW = 0.01;
/** A path with more outages in this time is flapping, and its outages count as loss. */
const FLAPPING = { outages: 2, withinMs: 600_000 };
/** Together they end any past loss within the ten minutes for which the alert OverlaydPathLossy waits. */
const DECAY = { afterMs: 300_000, halfLifeMs: 60_000 };

export class Loss {
  #ratio = 0;
  #probes = 0;
  #lastProbeMs = -Infinity;
  #lastLostMs = -Infinity;
  /** The probes that were lost since the last answered one, and the ratio before the first of them. */
  #lostInRow = 0;
  #ratioBefore = 0;
  /** The times at which the latest outages ended. */
  #outagesMs: readonly number[] = [];
  /** The number of the last probe that was discounted as part of an outage. */
  #lastDiscounted = 0;

  /** 0 to 1; undefined before the first probe. */
  get ratio(): number | undefined {
    return this.#probes === 0 ? undefined : this.#ratio;
  }

  /** Records the result of a probe, and returns its number for `arrivedLate`. */
  note(now: number, wasAnswered: boolean): number {
    if (wasAnswered) {
      this.#discountOutage(now);
      this.#decay(now);
      this.#lostInRow = 0;
    } else {
      if (this.#lostInRow === 0) this.#ratioBefore = this.#ratio;
      this.#lostInRow += 1;
      this.#lastLostMs = now;
    }

    this.#ratio += ((wasAnswered ? 0 : 1) - this.#ratio) * LOSS_WEIGHT;
    this.#lastProbeMs = now;
    this.#probes += 1;
    return this.#probes;
  }

  /** A probe that was recorded as lost has been answered. Subtracts its present share of the average. */
  arrivedLate(probe: number): void {
    if (probe <= this.#lastDiscounted) return;
    const share = LOSS_WEIGHT * (1 - LOSS_WEIGHT) ** (this.#probes - probe);
    this.#ratio = Math.max(0, this.#ratio - share);
  }

  #discountOutage(now: number): void {
    if (this.#lostInRow < OUTAGE_PROBES[this.#ratioBefore < CLEAN_BELOW ? 'clean' : 'lossy']) return;
    const recent = this.#outagesMs.filter((endMs) => now - endMs < FLAPPING.withinMs);
    this.#outagesMs = [...recent, now].slice(-FLAPPING.outages);
    if (recent.length >= FLAPPING.outages) return;

    this.#ratio = Math.min(this.#ratio, this.#ratioBefore);
    this.#lastDiscounted = this.#probes;
  }

  #decay(now: number): void {
    const fromMs = Math.max(this.#lastProbeMs, this.#lastLostMs + DECAY.afterMs);
    if (now > fromMs) this.#ratio *= 0.5 ** ((now - fromMs) / DECAY.halfLifeMs);
  }
}
