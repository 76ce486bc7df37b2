/**
 * Chooses the step of a takeover (takeover.ts) from the present facts. It trusts no earlier fact, because
 * another host can begin its own restart at any moment, and the takeover then returns to its first step.
 */
import { SETTLE_MS } from '../first-sync.ts';

/** A host that does not respond must not keep the old tables in use. */
const HOSTS_WAIT_MS = 8_000;
export const SESSIONS_WAIT_MS = 5_000;
/** Each further restart begins the wait again, but all steps must fit into the previous run's lease. */
const ALL_HOSTS_WAIT_MS = 18_000;

export type TakeoverStep = 'wait for hosts' | 'prepare sessions' | 'activate';

export interface TakeoverFacts {
  /** The hosts whose previous run may be forwarding. It has a session only with this host's previous run. */
  readonly restarting: readonly string[];
  /** This run knows all that it needs from the other hosts. */
  readonly hasTables: boolean;
  readonly areSessionsPrepared: boolean;
  /** A host that is short of CPU waits this much longer. */
  readonly lagMs: number;
}

export class TakeoverSteps {
  readonly #startMs: number;
  #restarting: ReadonlySet<string> = new Set();
  #hostsLimitMs: number;
  /** When this run last had a reason to wait for hosts. */
  #waitedMs: number;
  /** When the present step "prepare sessions" began. */
  #preparingMs: number | undefined;

  constructor(now: number) {
    this.#startMs = now;
    this.#hostsLimitMs = now + HOSTS_WAIT_MS;
    this.#waitedMs = now;
  }

  next(now: number, { restarting, hasTables, areSessionsPrepared, lagMs }: TakeoverFacts): TakeoverStep {
    if (restarting.some((host) => !this.#restarting.has(host)))
      this.#hostsLimitMs = Math.min(now + HOSTS_WAIT_MS, this.#startMs + ALL_HOSTS_WAIT_MS);
    this.#restarting = new Set(restarting);

    const isReady = hasTables && restarting.length === 0;
    if (!isReady && now < this.#hostsLimitMs + lagMs) this.#waitedMs = now;
    if (now < this.#waitedMs + SETTLE_MS) {
      this.#preparingMs = undefined;
      return 'wait for hosts';
    }

    // Before the handshakes have begun, no session is missing.
    if (this.#preparingMs === undefined) {
      this.#preparingMs = now;
      return 'prepare sessions';
    }

    const isOverdue = now >= this.#preparingMs + SESSIONS_WAIT_MS + lagMs;
    return areSessionsPrepared || isOverdue ? 'activate' : 'prepare sessions';
  }
}
