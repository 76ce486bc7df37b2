import type { Counters } from '../counters.ts';
import type { FaultInjector, Rng } from '../env.ts';
import { MESSAGE_TYPE } from '../memberlist/messages.ts';
import type { KnownNodes } from '../memberlist/stream-parser.ts';
import type { Bans, Banned } from './bans.ts';
import type { SwimDelegate, SwimEvent, StreamAction, Transmit } from './interface.ts';
import type { SwimSettings } from './options.ts';
import type { Relocations } from './relocation.ts';
import type { Encryption } from './encryption.ts';
import type { TimerHeap } from './timer-heap.ts';

/** Shared by the parts of a member: settings, timers, randomness, counters and the queues that callers poll. */
export interface SwimContext {
  readonly settings: SwimSettings;
  readonly rng: Rng;
  readonly delegate: SwimDelegate;
  readonly timers: TimerHeap;
  readonly transmits: Fifo<Transmit>;
  readonly streamActions: Fifo<StreamAction>;
  readonly events: Fifo<SwimEvent>;
  readonly counts: Counters;
  /** undefined: gossip is sent unencrypted. */
  readonly encryption: Encryption | undefined;
  /** Recognises unchanged nodes in push/pulls. */
  readonly known: KnownNodes;
  /** In simulations only. */
  readonly fault: FaultInjector | undefined;
  readonly bans: Bans;
  /** undefined: live members can't change their address, as in memberlist. */
  readonly relocations: Relocations | undefined;
}

/** Counts, and now and then reports, a message from a revoked host. */
export function dropBanned({ counts, bans, events }: SwimContext, now: number, banned: Banned): void {
  counts.drop('banned');
  const { name, addr } = banned;
  if (addr !== undefined && bans.mayReport(now, banned)) events.push({ type: 'banned', name, addr });
}

/** A queue that takes items in constant time. */
export class Fifo<T> {
  #items: T[] = [];
  #taken = 0;

  push(item: T): void {
    this.#items.push(item);
  }

  /** undefined when empty; the memory is released then. */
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
