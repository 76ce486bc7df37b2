import type { Rng } from '../env.ts';
import { Counters } from '../counters.ts';
import { toggle } from '../maps.ts';
import { TokenBucket } from '../token-bucket.ts';
import { TimerHeap } from '../swim/timer-heap.ts';
import type { Timer } from '../swim/timer-heap.ts';
import { readRouteProbe, writeRouteProbe } from './messages.ts';
import { Route } from './route.ts';
import { DEFAULT_ROUTE_TIMING } from './timing.ts';
import type { RouteTiming } from './timing.ts';

/**
 * The routes to all peers that support relaying. Has no I/O: call a `handle` method, then poll transmits and
 * changes until undefined, then wait until `nextDeadline`.
 *
 * Relays are found by sending requests to the peer through them. An answer proves that both halves of the
 * path work. Messages that are not understood are counted as `drop:<reason>`.
 */
export interface RoutesOptions {
  readonly rng: Rng;
  readonly timing?: Partial<RouteTiming>;
  /** Limit for requests to all peers together. */
  readonly requestsPerSecond?: number;
}

export interface RouteTransmit {
  readonly to: string;
  /** The relay; undefined if it is sent directly. */
  readonly via: string | undefined;
  readonly bytes: Uint8Array;
}

/** Up to this many peers, any traffic has their paths probed. */
export const FEW_PEERS = 16;
/** A flood to more peers has about this many of their paths probed. */
const PROBED_PER_FLOOD = 4;
const REQUESTS_PER_SECOND = 1_000;
/** The share of the request limit that is used to probe current paths. */
const STEADY_SHARE = 0.5;
const ANSWERS_PER_SECOND = 2_000;
const TRANSMITS_MAX = 4_096;

interface Entry {
  readonly route: Route;
  canRelay: boolean;
  timer: Timer | undefined;
  /** The relay that was last reported through `pollChange`. */
  reported: string | undefined;
}

export class Routes {
  readonly #options: RoutesOptions;
  readonly #timing: RouteTiming;
  readonly #counters = new Counters();
  readonly #timers = new TimerHeap();
  readonly #requests: TokenBucket;
  readonly #answers = new TokenBucket(ANSWERS_PER_SECOND, ANSWERS_PER_SECOND);
  readonly #peers = new Map<string, Entry>();
  readonly #active = new Set<string>();
  readonly #transmits: RouteTransmit[] = [];
  readonly #changed = new Set<string>();
  /** Position in the list of peers where the next search for candidates begins. */
  #turn = 0;

  constructor(options: RoutesOptions) {
    this.#options = options;
    this.#timing = { ...DEFAULT_ROUTE_TIMING, ...options.timing };
    const perSecond = options.requestsPerSecond ?? REQUESTS_PER_SECOND;
    this.#requests = new TokenBucket(perSecond, perSecond);
  }

  /**
   * Adds or updates a peer that supports relaying. `canRelay`: it also forwards for others. For
   * `isRelayOnly`, see Route.
   */
  setPeer(now: number, name: string, canRelay: boolean, isRelayOnly = false): void {
    const known = this.#peers.get(name);
    if (known === undefined) {
      const route = new Route(now, name, {
        timing: this.#timing,
        rng: this.#options.rng,
        everyMs: () => this.#everyMs(),
        candidates: (peer, preferred) => this.#candidates(peer, preferred),
        send: (at, peer, via, token) => this.#request(at, peer, via, token),
      });
      route.isRelayOnly = isRelayOnly;
      this.#peers.set(name, { route, canRelay, timer: undefined, reported: undefined });
      return;
    }
    const relayed = known.canRelay;
    known.canRelay = canRelay;
    known.route.isRelayOnly = isRelayOnly;
    if (relayed && !canRelay) this.#leave(now, name);
  }

  removePeer(now: number, name: string): void {
    const known = this.#peers.get(name);
    if (known === undefined) return;
    known.timer?.cancel();
    this.#peers.delete(name);
    this.#active.delete(name);
    this.#leave(now, name);
  }

  names(): Iterable<string> {
    return this.#peers.keys();
  }

  /** The relay that a peer is reached through; undefined if it is reached directly. */
  relayOf(name: string): string | undefined {
    return this.#peers.get(name)?.route.relay;
  }

  /** Something was sent to the peer. */
  noteTraffic(now: number, name: string): void {
    const entry = this.#peers.get(name);
    if (entry === undefined) return;
    entry.route.noteTraffic(now);
    this.#settle(name, entry);
  }

  /**
   * Takes the number of frames that each peer was sent since the last call. Among many peers, the lowest
   * number counts as flooded, like the multicast of each starting container.
   */
  noteFrames(now: number, sent: ReadonlyMap<string, number>): void {
    const flooded = sent.size > FEW_PEERS ? Math.min(...sent.values()) : 0;
    for (const [name, count] of sent)
      if (count > flooded || this.#options.rng.float() * sent.size < PROBED_PER_FLOOD)
        this.noteTraffic(now, name);
  }

  /** Handles a message of peer `from`, which came through the relay `via` if given. */
  handleMessage(now: number, bytes: Uint8Array, from: string, via: string | undefined): void {
    const probe = readRouteProbe(bytes);
    const entry = this.#peers.get(from);
    if (probe === undefined || entry === undefined) {
      this.#counters.add(probe === undefined ? 'drop:malformed' : 'drop:unknown-source');
      return;
    }
    if (probe.kind === 'answer') {
      this.#counters.add(
        entry.route.handleAnswer(now, probe.token, via) ? 'in:answer' : 'drop:unknown-token',
      );
    } else if (this.#answers.take(now, 1)) {
      this.#counters.add('out:answer');
      this.#transmit({ to: from, via, bytes: writeRouteProbe({ kind: 'answer', token: probe.token }) });
      if (via !== undefined) entry.route.noteRelayedPeer(now, via);
    } else this.#counters.add('drop:busy');
    this.#settle(from, entry);
  }

  handleDeadline(now: number): void {
    this.#timers.runDue(now);
  }

  nextDeadline(): number {
    return this.#timers.nextMs();
  }

  pollTransmit(): RouteTransmit | undefined {
    return this.#transmits.shift();
  }

  /** The path to the peer has not answered in time, and no other is chosen yet. */
  isSearching(name: string): boolean {
    return this.#peers.get(name)?.route.isSearching === true;
  }

  /** Name of a peer whose relay changed. */
  pollChange(): string | undefined {
    for (const name of this.#changed) {
      this.#changed.delete(name);
      if (this.#peers.has(name)) return name;
    }
    return undefined;
  }

  /** `out:request`, `out:answer`, `in:answer`, `drop:` by reason. */
  counters(): ReadonlyMap<string, number> {
    return this.#counters.all;
  }

  /** Peers reached through this relay need another path. */
  #leave(now: number, relay: string): void {
    for (const [name, entry] of this.#peers) {
      if (entry.route.relay !== relay) continue;
      entry.route.loseRelay(now);
      this.#settle(name, entry);
    }
  }

  #everyMs(): number {
    const perSecond = (this.#options.requestsPerSecond ?? REQUESTS_PER_SECOND) * STEADY_SHARE;
    return Math.max(this.#timing.everyMs, (this.#active.size * 1_000) / perSecond);
  }

  /** The preferred relay, then relays already used for other peers, then the rest in turn. */
  #candidates(peer: string, preferred: string | undefined): string[] {
    const inUse = new Set<string>();
    for (const { route } of this.#peers.values()) if (route.relay !== undefined) inUse.add(route.relay);
    const names = [...this.#peers.keys()];
    const found = new Set<string>();
    const consider = (name: string | undefined): void => {
      const entry = name === undefined ? undefined : this.#peers.get(name);
      if (name === undefined || name === peer || found.size >= this.#timing.candidates) return;
      // A datagram is relayed only once, so the relay itself must be reached directly.
      if (entry?.canRelay === true && entry.route.relay === undefined) found.add(name);
    };
    consider(preferred);
    for (const name of inUse) consider(name);
    for (let i = 0; i < names.length && found.size < this.#timing.candidates; i++) {
      this.#turn = (this.#turn + 1) % names.length;
      consider(names[this.#turn]);
    }
    return [...found];
  }

  #request(now: number, to: string, via: string | undefined, token: number): boolean {
    if (!this.#requests.take(now, 1)) return false;
    this.#counters.add('out:request');
    this.#transmit({ to, via, bytes: writeRouteProbe({ kind: 'request', token }) });
    return true;
  }

  #settle(name: string, entry: Entry): void {
    const { relay } = entry.route;
    toggle(this.#active, name, entry.route.isActive);
    if (relay !== entry.reported) {
      entry.reported = relay;
      this.#changed.add(name);
    }
    entry.timer?.cancel();
    entry.timer = undefined;
    const due = entry.route.nextDeadline();
    if (due === Infinity) return;
    entry.timer = this.#timers.at(due, (later) => {
      entry.route.handleDeadline(later);
      this.#settle(name, entry);
    });
  }

  #transmit(transmit: RouteTransmit): void {
    if (this.#transmits.length < TRANSMITS_MAX) this.#transmits.push(transmit);
    else this.#counters.add('drop:transmit-full');
  }
}
