import type { Rng } from '../env.ts';
import type { ProbeBudget } from './probe-budget.ts';

/** Parameters of path MTU discovery. Sizes are bytes of an underlay IP packet, times ms. */
export interface PathTiming {
  /**
   * The MTU is never lower. A probe of this size serves as a control, because it always crosses a working
   * path.
   */
  readonly floorBytes: number;
  /** BASE_PLPMTU of RFC 8899 §5.1.2: expected to pass everywhere. */
  readonly baseBytes: number;
  /** The search ends when the limits are this close. */
  readonly stepBytes: number;
  /** How long to wait for an answer: before a round trip was measured, minimum, maximum. */
  readonly firstWaitMs: number;
  readonly leastWaitMs: number;
  readonly mostWaitMs: number;
  /** Interval of confirmations (CONFIRMATION_TIMER), at full pace and when idle. Longer with many peers. */
  readonly confirmActiveMs: number;
  readonly confirmIdleMs: number;
  /** How long a path counts as active after traffic. */
  readonly activeForMs: number;
  /** After a path has been inactive for this long, any traffic has it confirmed at once. */
  readonly quietMs: number;
  /** Time until a larger size is tried again (PMTU_RAISE_TIMER): initially, after a black hole, maximum. */
  readonly raiseMs: number;
  readonly raiseSoonMs: number;
  readonly raiseMostMs: number;
  /** First pause for a peer that never answered. It grows up to confirmIdleMs. */
  readonly silentMs: number;
  /**
   * The rounds that must count against a size before it is too large (MAX_PROBES). Lossy and congested paths
   * need more.
   */
  readonly tries: number;
  readonly triesMost: number;
}

export const DEFAULT_TIMING: PathTiming = {
  floorBytes: 576,
  baseBytes: 1_200,
  stepBytes: 8,
  firstWaitMs: 500,
  leastWaitMs: 100,
  mostWaitMs: 1_000,
  confirmActiveMs: 500,
  confirmIdleMs: 30_000,
  activeForMs: 2_000,
  quietMs: 10_000,
  raiseMs: 60_000,
  raiseSoonMs: 10_000,
  raiseMostMs: 600_000,
  silentMs: 1_000,
  tries: 3,
  triesMost: 20,
};

export interface SearchOptions {
  /** MTU of our own interface (MAX_PLPMTU). */
  readonly linkBytes: number;
  readonly rng: Rng;
  readonly timing: PathTiming;
  /** Shared by all paths of the host. */
  readonly budget: ProbeBudget;
  /** Whether probes can be sent now. Peers on an encrypted network need a session. */
  readonly canProbe: () => boolean;
}
