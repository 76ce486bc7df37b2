import { TokenBucket } from '../token-bucket.ts';

/**
 * Limits the probes that a host sends to all its peers together.
 *
 * A round reserves its probes at once and waits until the budget covers them. So rounds of all sizes are
 * served in order. With many peers, confirmations become rarer, so that a fifth of the budget is left for
 * searches: for new peers and narrowed paths.
 */
/** A confirmation consists of the control and the current MTU. */
const CONFIRMATION = 2;
/** Share of the budget for confirmations of active paths. */
const ACTIVE_SHARE = 0.6;
/**
 * The budget for confirmations of all idle paths. It can be small, because a path is confirmed as soon as
 * traffic starts.
 */
const IDLE_PER_SECOND = 0.2;

export class ProbeBudget {
  readonly #perSecond: number;
  readonly #bucket: TokenBucket;
  #paths = 0;
  #active = 0;

  constructor(perSecond: number) {
    this.#perSecond = perSecond;
    this.#bucket = new TokenBucket(perSecond, perSecond);
  }

  /** Reserves probes. Returns the ms until they can be sent. */
  spend(now: number, count: number): number {
    return this.#bucket.spend(now, count);
  }

  /** Returns reserved probes that will not be sent. */
  refund(count: number): void {
    this.#bucket.refund(count);
  }

  /** A path was added (1) or removed (-1). */
  countPath(by: 1 | -1): void {
    this.#paths += by;
  }

  get paths(): number {
    return this.#paths;
  }

  /** Traffic on a path started (1) or ended (-1). */
  countActive(by: 1 | -1): void {
    this.#active += by;
  }

  /**
   * Interval between confirmations of one path, ms: at least `leastMs`, longer if many paths share the
   * budget.
   */
  confirmMs(isActive: boolean, leastMs: number): number {
    const among = isActive ? this.#active : this.#paths - this.#active;
    const perSecond = isActive ? this.#perSecond * ACTIVE_SHARE : IDLE_PER_SECOND;
    return Math.max(leastMs, (among * CONFIRMATION * 1_000) / perSecond);
  }
}
