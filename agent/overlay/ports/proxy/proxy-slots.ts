/**
 * Counts and limits the TCP and UDP connections of the proxy. All listeners share the slots.
 *
 * At the limit, a new connection replaces the least recently used short connection of the listener that has
 * the most. If that connection may still await its reply, a UDP stream that has paused gives way instead. An
 * open TCP connection is never replaced, because keepalives end the dead ones.
 */
import { monotonicMs } from '../../../platform/base/clock.ts';
import { hasFreeSlot } from '../../../platform/base/findings/limits.ts';

/** The limit of concurrent TCP and UDP connections. Each one uses two file descriptors. */
const PROXIED_MAX = 4_096;
const REPLY_MS = 1_000;
const PAUSE_MS = 5_000;

/** One TCP or UDP connection. It cannot be replaced until `touch` is called. */
export interface Slot {
  /** Records a packet. A short connection is a single UDP exchange, or a half-closed TCP connection. */
  touch(kind: 'short' | 'stream'): void;
  /** Further calls do nothing. */
  free(): void;
}

/** Takes a slot, or counts a refusal. `end` closes the connection when another one replaces it. */
export type TakeSlot = (end: () => void) => Slot | undefined;

/** Maps the function that evicts a connection to the time of its last packet, least recently used first. */
type Connections = Map<() => void, number>;

/** `counts` holds the used, the refused and the denied count, and may be shared between threads. */
export class ProxySlots {
  readonly nowMs: () => number;
  readonly #counts: Uint32Array;
  readonly #max: number;
  /** The short connections of each listener that has slots. */
  readonly #short = new Set<Connections>();
  readonly #streams: Connections = new Map();

  constructor(counts: Uint32Array = new Uint32Array(3), max = PROXIED_MAX, nowMs = monotonicMs) {
    this.#counts = counts;
    this.#max = max;
    this.nowMs = nowMs;
  }

  get used(): number {
    return Atomics.load(this.#counts, 0);
  }

  get refused(): number {
    return Atomics.load(this.#counts, 1);
  }

  get denied(): number {
    return Atomics.load(this.#counts, 2);
  }

  /** Call once for each listener. */
  forListener(): TakeSlot {
    const short: Connections = new Map();
    const taken = new Set<Slot>();
    return (end) => {
      if (!hasFreeSlot(taken.size, this.used, this.#max) && !this.#evictOne()) {
        this.refuse();
        return undefined;
      }
      const evict = (): void => {
        slot.free();
        end();
      };
      const unlist = (): void => {
        short.delete(evict);
        this.#streams.delete(evict);
      };
      const slot: Slot = {
        touch: (kind) => {
          unlist();
          if (taken.has(slot)) (kind === 'short' ? short : this.#streams).set(evict, this.nowMs());
        },
        free: () => {
          unlist();
          if (taken.delete(slot)) Atomics.sub(this.#counts, 0, 1);
          if (taken.size === 0) this.#short.delete(short);
        },
      };
      taken.add(slot);
      this.#short.add(short);
      Atomics.add(this.#counts, 0, 1);
      return slot;
    };
  }

  refuse(): void {
    Atomics.add(this.#counts, 1, 1);
  }

  /** Counts a connection or datagram that network policy forbids. */
  deny(): void {
    Atomics.add(this.#counts, 2, 1);
  }

  #evictOne(): boolean {
    let most: Connections = new Map();
    for (const short of this.#short) if (short.size > most.size) most = short;
    const oldest = (connections: Connections, idleMs: number): (() => void) | undefined => {
      const [first] = connections;
      return first !== undefined && this.nowMs() - first[1] >= idleMs ? first[0] : undefined;
    };
    const evict = oldest(most, REPLY_MS) ?? oldest(this.#streams, PAUSE_MS) ?? oldest(most, 0);
    evict?.();
    return evict !== undefined;
  }
}
