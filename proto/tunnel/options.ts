import type { Rng } from '../env.ts';
import type { Lag } from '../lag.ts';
import type { VersionRange } from '../versions.ts';
import type { KeyPair, TunnelCrypto } from './crypto.ts';

/** Parameters of a host's tunnels. Times in ms. */
export interface TunnelTiming {
  /** Sessions are replaced at this age, or at random a little earlier. */
  readonly rekeyIntervalMs: number;
  /** ... or when the counter of one direction reaches this. */
  readonly rekeyAfterMessages: number;
  /** A session ends at this counter, even without a successor. */
  readonly rejectAfterMessages: number;
  /** Pause before an initiation is repeated. It doubles each time, up to retryMaxMs. */
  readonly retryFirstMs: number;
  readonly retryMaxMs: number;
  /** How long a replaced session still receives after the new one is confirmed by both sides. */
  readonly graceMs: number;
  /**
   * After this much silence, check whether the session is still alive. With many peers, unused sessions wait
   * longer.
   */
  readonly probeAfterMs: number;
  /**
   * Replaces `probeAfterMs` and `retryMaxMs` for a peer whose mapping this host keeps. It limits the outage
   * after a new address.
   */
  readonly keepMappingMs: number;
  readonly macsPerSecond: number;
  readonly dhPerSecond: number;
  readonly cookiesPerSecond: number;
}

/**
 * Message limits: AES-GCM with counters as nonces allows far more than 2^36 messages of 9 kB with one key
 * (NIST SP 800-38D §8; at 2^36 the advantage of a distinguisher is below 2^-37), and a 64-bit counter is far
 * from its end.
 */
export const DEFAULT_TIMING: TunnelTiming = {
  rekeyIntervalMs: 12 * 3_600_000,
  rekeyAfterMessages: 2 ** 32,
  rejectAfterMessages: 2 ** 36,
  retryFirstMs: 500,
  retryMaxMs: 30_000,
  graceMs: 10_000,
  probeAfterMs: 15_000,
  keepMappingMs: 4_000,
  macsPerSecond: 20_000,
  dhPerSecond: 400,
  cookiesPerSecond: 500,
};

export interface TunnelsOptions {
  readonly crypto: TunnelCrypto;
  /** Source of ephemeral secrets: the operating system's generator, except in tests. */
  readonly rng: Rng;
  readonly staticKeys: KeyPair;
  /** The date at the monotonic time `now`, in ms since 1970. Base of our timestamps. */
  readonly wall: (now: number) => number;
  readonly lag?: Lag;
  readonly timing?: Partial<TunnelTiming>;
  /** Supported versions; all known ones by default. */
  readonly versions?: VersionRange;
  /** If true, sessions are prepared but not used until `activate`. */
  readonly isStandby?: boolean;
  /**
   * Whether a peer is in standby too, or has no session with this host's previous run. Any other peer would
   * leave that session for a new one at once, so in standby its response waits until `activate`.
   */
  readonly isStarting?: (name: string) => boolean;
}

/** Maximum age of a session. It can exceed its interval while the other side is away or flooded. */
export const rejectAfterMs = ({ rekeyIntervalMs }: TunnelTiming): number => 2 * rekeyIntervalMs + 600_000;
