import type { Address, Rng } from '../env.ts';
import { getOrInsert } from '../maps.ts';
import { below } from '../rng.ts';
import type { Member, MemberState } from './interface.ts';
import { addressKey, isUp } from './peer.ts';
import type { OwnPeer, Peer } from './peer.ts';
import { ProbeOrder } from './probe-order.ts';
import { VersionKinds } from './versions.ts';
import type { VersionHolder } from './versions.ts';

/** Known nodes by name, by address, and by position for random picks and probe rounds. */
export class MemberTable {
  readonly #rng: Rng;
  readonly #order: ProbeOrder;
  readonly #peers: OwnPeer[] = [];
  readonly #byName = new Map<string, OwnPeer>();
  readonly #byAddress = new Map<string, OwnPeer>();
  readonly #byIp = new Map<string, Set<OwnPeer>>();
  /** Smoothed round trips, ms, by name. */
  readonly #rtts = new Map<string, number>();
  #upCount = 0;

  constructor(rng: Rng) {
    this.#rng = rng;
    this.#order = new ProbeOrder(rng);
  }

  get size(): number {
    return this.#peers.length;
  }

  /** Alive or suspect, ourselves included. */
  get upCount(): number {
    return this.#upCount;
  }

  get(name: string): Peer | undefined {
    return this.#byName.get(name);
  }

  /** The order changes only when members are added or reaped. */
  all(): Iterable<Peer> {
    return this.#peers;
  }

  /** Members that a push/pull encodes one by one: all, except in simulations. */
  own(): Iterable<Peer> {
    return this.#peers;
  }

  /** All other members, encoded for a push/pull. */
  packShared(): { count: number; wires: readonly Uint8Array[] } {
    return { count: 0, wires: [] };
  }

  /** Length of the encoded node at `at` if it is one of the packed ones; else 0. */
  match(_bytes: Uint8Array, _at: number): number {
    return 0;
  }

  /** The distinct versions in use. */
  versions(): readonly VersionHolder[] {
    const kinds = new VersionKinds();
    for (const { name, state, vsn } of this.own()) kinds.add(name, state === 'alive', vsn);
    return kinds.all;
  }

  /** Adds an unknown node. */
  add(peer: OwnPeer): void {
    if (isUp(peer)) this.#upCount += 1;
    peer.place = this.#peers.length;
    this.#peers.push(peer);
    this.#byName.set(peer.name, peer);
    this.#index(peer);
  }

  /** Returns a writable record. */
  edit(peer: Peer): OwnPeer {
    return peer;
  }

  setState(now: number, peer: OwnPeer, state: MemberState): void {
    // The time of the change must not move with every alive message.
    if (peer.state === state) return;
    const wasUp = isUp(peer);
    peer.state = state;
    peer.stateChangeMs = now;
    if (wasUp !== isUp(peer)) this.#upCount += wasUp ? -1 : 1;
  }

  move(peer: OwnPeer, addr: Address, addrBytes: Uint8Array): void {
    this.#unindex(peer);
    peer.addr = addr;
    peer.addrBytes = addrBytes;
    this.#index(peer);
  }

  /** The sender of a packet from this address: the node there, else the only one with this IP. */
  at(addr: Address): Peer | undefined {
    const exact = this.atExactly(addr);
    if (exact !== undefined) return exact;
    const sharing = this.#byIp.get(addr.ip);
    if (sharing?.size !== 1) return undefined;
    const [only] = sharing;
    return only;
  }

  isAnyUpAt(ip: string): boolean {
    return [...(this.#byIp.get(ip) ?? [])].some(isUp);
  }

  /** The node that announced exactly this address. */
  atExactly(addr: Address): Peer | undefined {
    return this.#byAddress.get(addressKey(addr));
  }

  /** Up to `count` different accepted nodes. Picks at random, so it may miss some. */
  pick(count: number, accepts: (peer: Peer) => boolean): Peer[] {
    const picked: Peer[] = [];
    const places = this.#peers.length;
    for (let i = 0; i < 3 * places && picked.length < count; i++) {
      const peer = this.#peers[below(this.#rng, places)];
      if (peer !== undefined && !picked.includes(peer) && accepts(peer)) picked.push(peer);
    }
    return picked;
  }

  /** The next node in this probe round; undefined at its end. */
  nextInRound(): Peer | undefined {
    for (;;) {
      const place = this.#order.next(this.#peers.length);
      if (place === undefined) return undefined;
      const peer = this.#peers[place];
      if (peer !== undefined) return peer;
    }
  }

  /** Starts a new probe round in a new order, and removes the nodes that `isGone` returns. */
  startRound(isGone: (peer: Peer) => boolean): void {
    this.#order.restart();
    let kept = 0;
    for (const peer of this.#peers) {
      if (isGone(peer)) {
        this.#byName.delete(peer.name);
        this.#forget(peer);
      } else {
        peer.place = kept;
        this.#peers[kept++] = peer;
      }
    }
    this.#peers.length = kept;
  }

  /** `sampleMs` is the round trip of one probe; smoothed as in TCP. */
  noteRoundTrip({ name }: Peer, sampleMs: number): void {
    const before = this.#rtts.get(name);
    this.#rtts.set(name, before === undefined ? sampleMs : before + (sampleMs - before) * RTT_GAIN);
  }

  /** A copy for the layer above. */
  memberOf({ name, addr, meta, state, incarnation, stateChangeMs }: Peer): Member {
    const rttMs = this.#rtts.get(name);
    return { name, addr, meta: meta ?? NO_BYTES, state, incarnation, stateChangeMs, rttMs };
  }

  #forget(peer: OwnPeer): void {
    if (isUp(peer)) this.#upCount -= 1;
    this.#rtts.delete(peer.name);
    this.#unindex(peer);
  }

  #index(peer: OwnPeer): void {
    this.#byAddress.set(addressKey(peer.addr), peer);
    getOrInsert(this.#byIp, peer.addr.ip, () => new Set()).add(peer);
  }

  #unindex(peer: OwnPeer): void {
    const key = addressKey(peer.addr);
    // A newer name may have taken the address over.
    if (this.#byAddress.get(key) === peer) this.#byAddress.delete(key);
    const sharing = this.#byIp.get(peer.addr.ip);
    sharing?.delete(peer);
    if (sharing?.size === 0) this.#byIp.delete(peer.addr.ip);
  }
}

/** Weight of a new sample in the smoothed round trip. */
const RTT_GAIN = 1 / 8;
const NO_BYTES = new Uint8Array(0);

/** The table's interface: simulations of thousands of hosts use one that shares memory. */
export type Members = Pick<MemberTable, keyof MemberTable>;
