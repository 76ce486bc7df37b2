/**
 * Round trip and loss of a path, from its probes: smoothed round trip and variation as in TCP (RFC 6298 §2),
 * and loss as in loss.ts.
 */
import { LOSS_WEIGHT, Loss } from './loss.ts';

/** Accepted probability that random loss is taken for a black hole. */
const BAD_LUCK = 1e-5;

export class Estimate {
  #rttMs: number | undefined;
  #variationMs = 0;
  readonly #loss = new Loss();
  /** The loss among probes of all sizes that fit the path. A full queue drops more of the large ones. */
  #fittingLoss = 0;

  get rttMs(): number | undefined {
    return this.#rttMs;
  }

  /** 0 to 1; undefined before the first probe that counts. */
  get loss(): number | undefined {
    return this.#loss.ratio;
  }

  answered(rttMs: number): void {
    const mean = this.#rttMs ?? rttMs;
    this.#variationMs =
      this.#rttMs === undefined ? rttMs / 2 : this.#variationMs * 0.75 + Math.abs(mean - rttMs) * 0.25;
    this.#rttMs = mean * 0.875 + rttMs * 0.125;
  }

  /**
   * Records the result of a probe that was small enough to pass, and returns its number for `arrivedLate`.
   * Probes before the first answer do not count, because the peer may not have known this host, or a router
   * or relay was not ready. An idle path has so few probes that one of them would show as loss for many
   * minutes.
   */
  note(now: number, wasAnswered: boolean): number | undefined {
    return this.#rttMs === undefined ? undefined : this.#loss.note(now, wasAnswered);
  }

  /** Records the result of a probe whose size has turned out to fit the path. */
  noteFitting(wasAnswered: boolean): void {
    this.#fittingLoss += ((wasAnswered ? 0 : 1) - this.#fittingLoss) * LOSS_WEIGHT;
  }

  /** A probe that was recorded as lost has been answered. */
  arrivedLate(probe: number): void {
    this.#loss.arrivedLate(probe);
  }

  /** How long to wait for an answer. */
  waitMs(firstMs: number, leastMs: number, mostMs: number): number {
    if (this.#rttMs === undefined) return firstMs;
    return Math.min(mostMs, Math.max(leastMs, this.#rttMs * 1.5 + 4 * this.#variationMs));
  }

  /** How many consecutive losses are not a coincidence on this path. */
  tries(least: number, most: number): number {
    const loss = Math.min(this.#fittingLoss, 0.9);
    if (loss <= 0) return least;
    return Math.min(most, Math.max(least, Math.ceil(Math.log(BAD_LUCK) / Math.log(loss))));
  }
}
