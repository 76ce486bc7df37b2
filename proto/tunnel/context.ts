import type { Rng } from '../env.ts';
import type { Counters } from '../counters.ts';
import type { TokenBucket } from '../token-bucket.ts';
import type { VersionRange } from '../versions.ts';
import type { TimerHeap } from '../swim/timer-heap.ts';
import type { KeyPair, TunnelCrypto } from './crypto.ts';
import type { IndexTable } from './index-table.ts';
import type { SessionEvent, TunnelTransmit } from './interface.ts';
import type { TunnelTiming } from './options.ts';
import type { TunnelPsk } from './psk.ts';

/** Shared by all tunnels of a host. `Peer` is the owner of a session's index. */
export interface TunnelContext<Peer = unknown> {
  readonly crypto: TunnelCrypto;
  readonly rng: Rng;
  readonly staticKeys: KeyPair;
  readonly versions: VersionRange;
  readonly timing: TunnelTiming;
  readonly timers: TimerHeap;
  readonly counters: Counters;
  readonly indexes: IndexTable<Peer>;
  /** Limits our own initiations, since starting all peers at once would block everything else. */
  readonly initiations: TokenBucket;
  /** The peers whose first initiation is unanswered. */
  readonly starting: Set<Peer>;
  /** The time by which a shortage of CPU may delay a response. */
  readonly delayMs: (now: number) => number;
  readonly peerCount: () => number;
  /** True while the previous run of this host still uses its own sessions. */
  readonly isStandby: () => boolean;
  /** Newest first. */
  readonly psks: () => readonly TunnelPsk[];
  /** The timestamp for an initiation, greater than all previous ones. */
  nextTimestamp(now: number): number;
  emit(event: SessionEvent): void;
  transmit(message: TunnelTransmit): void;
}

/** `value`, randomly changed by up to 20 %. */
export function jittered(rng: Rng, value: number): number {
  return value * (0.8 + 0.4 * rng.float());
}
