import type { Counters } from '../counters.ts';
import type { FaultInjector, Rng } from '../env.ts';
import type { Lag } from '../lag.ts';
import { MESSAGE_TYPE } from '../memberlist/messages.ts';
import type { KnownNodes } from '../memberlist/stream-parser.ts';
import type { Bans } from './bans.ts';
import type { Banned, SwimDelegate, SwimEvent, StreamAction, Transmit } from './interface.ts';
import type { SwimSettings } from './options.ts';
import type { OutdatedHosts } from './outdated-hosts.ts';
import type { Relocations } from './relocation.ts';
import type { Encryption } from './encryption.ts';
import type { TimerHeap } from './timer-heap.ts';

/**
 * Shared by the parts of a member: settings, timers, randomness, counters and the queues that callers poll.
 */
export interface SwimContext {
  readonly settings: SwimSettings;
  readonly rng: Rng;
  readonly delegate: SwimDelegate;
  readonly timers: TimerHeap;
  readonly lag: Lag;
  readonly transmits: Fifo<Transmit>;
  readonly streamActions: Fifo<StreamAction>;
  readonly events: Fifo<SwimEvent>;
  readonly counts: Counters;
  /** undefined: gossip is sent unencrypted. */
  readonly encryption: Encryption | undefined;
  /** Lets the stream parser skip the entries of a push/pull that equal those in the member table. */
  readonly known: KnownNodes;
  /** In simulations only. */
  readonly fault: FaultInjector | undefined;
  readonly bans: Bans;
  readonly outdated: OutdatedHosts;
  /** Without it, a live member can't change its address, as in memberlist. */
  readonly relocations: Relocations | undefined;
}

/** Counts a message from a revoked host, and reports the host at a limited rate. */
export function dropBanned({ counts, bans, events }: SwimContext, now: number, banned: Banned): void {
  counts.drop('banned');
  const { name, addr } = banned;
  if (addr !== undefined && bans.mayReport(now, banned)) events.push({ type: 'banned', name, addr });
}

/** A queue whose `take` needs constant time, unlike `Array.shift`. */
export class Fifo<T> {
  #items: T[] = [];
  #taken = 0;

  push(item: T): void {
    this.#items.push(item);
  }

  /** Returns undefined when the queue is empty, and only then releases the items that were taken. */
  take(): T | undefined {
    const item = this.#items[this.#taken];
    if (item === undefined) {
      if (this.#taken > 0) this.#items = [];
      this.#taken = 0;
      return undefined;
    }
    this.#taken += 1;
    return item;
  }
}

/** Counter keys by message type, precomputed. */
export const IN_KEY: readonly string[] = keysOf('in');
export const OUT_KEY: readonly string[] = keysOf('out');

function keysOf(way: 'in' | 'out'): string[] {
  const names = new Map<number, string>(Object.entries(MESSAGE_TYPE).map(([name, type]) => [type, name]));
  return Array.from({ length: 256 }, (_, type) => `${names.get(type) ?? 'unknown'}:${way}`);
}
