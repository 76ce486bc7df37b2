/** Options and default limits of the state layer. */
import type { FaultInjector, Rng } from '../../env.ts';
import type { Lag } from '../../lag.ts';
import type { IdentityOptions } from '../trust/identities.ts';
import type { SavedRevocation } from '../trust/revocations.ts';
import type { Signer, Verifier } from '../../signing.ts';

export interface StateOptions {
  /** Our member name. */
  readonly node: string;
  /** Higher than in every earlier run of this host (ms since 1970). */
  readonly epoch: bigint;
  /** Largest UDP user message, bytes: memberlist's 1,400 less encryption, label and framing. */
  readonly packetBytes?: number;
  /** Limits outgoing state traffic: bytes per second, and burst size. */
  readonly rateBytes?: number;
  readonly burstBytes?: number;
  /**
   * How long after our start the marker is written. Until then, other hosts keep our records of earlier runs
   * in force.
   */
  readonly settleMs?: number;
  /** How long the records of a dead owner stay in force. */
  readonly deadHoldMs?: number;
  /** Base interval of anti-entropy, one random interested peer per scope. */
  readonly syncIntervalMs?: number;
  /**
   * Memory limits: records of one owner in one scope (owner-log.ts limits their bytes), and owners in one
   * scope.
   */
  readonly recordsPerLog?: number;
  readonly ownersPerScope?: number;
}

export interface StateDeps {
  readonly rng: Rng;
  /** The wall clock in ms since 1970, for the hybrid logical clock and the cluster's date. */
  readonly wall: () => number;
  /** The same object as that of membership, which measures the lag. */
  readonly lag: Lag;
  /** This host's identity, stable over restarts. */
  readonly signer: Signer;
  readonly verifier: Verifier;
  /** Known or configured keys of hosts. */
  readonly identities?: IdentityOptions;
  /** In simulations only. */
  readonly fault?: FaultInjector | undefined;
  /** Revocations known from earlier runs. */
  readonly revocations?: readonly SavedRevocation[];
}

/** Long enough for a daemon that is down for 30 s and then starts slowly on a loaded host. */
export const DEAD_HOLD_MS = 60_000;

export type StateConfig = Required<StateOptions>;

export function withDefaults(options: StateOptions): StateConfig {
  return {
    packetBytes: 1_350,
    rateBytes: 256 * 1_024,
    burstBytes: 256 * 1_024,
    settleMs: 30_000,
    deadHoldMs: DEAD_HOLD_MS,
    syncIntervalMs: 30_000,
    recordsPerLog: 131_072,
    ownersPerScope: 16_384,
    ...options,
  };
}
