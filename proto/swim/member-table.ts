import { ChangeLog } from '../change-log.ts';
import type { Address, Rng } from '../env.ts';
import { below } from '../rng.ts';
import type { Member, MemberState } from './interface.ts';
import { addressKey, isUp } from './peer.ts';
import type { OwnPeer, Peer } from './peer.ts';
import { VersionKinds } from './versions.ts';
import type { VersionHolder } from './versions.ts';

/** Known nodes by name, by address, and by position for random picks and probe rounds. */
export class MemberTable {
  /** The table adds the names that it forgets, and its owner adds all other changes. */
  readonly changes = new ChangeLog();
  readonly #rng: Rng;
  readonly #order: ProbeOrder;
  readonly #peers: OwnPeer[] = [];
  readonly #byName = new Map<string, OwnPeer>();
  readonly #byAddress = new Map<string, OwnPeer>();
  readonly #byIp = new Map<string, Set<OwnPeer>>();
  /** Smoothed round-trip times in ms, by name. */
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

  /**
   * The members whose records belong to this table. These are all members, except in simulations, where
   * tables share most records (test/sim/imaged-member-table.ts).
   */
  own(): Iterable<Peer> {
    return this.#peers;
  }

  /** The members that `own` leaves out, already encoded for a push/pull. */
  packShared(): { count: number; wires: readonly Uint8Array[] } {
    return { count: 0, wires: [] };
  }

  /** If the bytes at `at` are one of the entries of `packShared`, returns their length, and otherwise 0. */
  match(_bytes: Uint8Array, _at: number): number {
    return 0;
  }

  /** The distinct versions in use. */
  versions(): readonly VersionHolder[] {
    const kinds = new VersionKinds();
    for (const { name, state, vsn } of this.own()) kinds.add(name, state === 'alive', vsn);
    return kinds.all;
  }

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
    // A repeated alive message must not update `stateChangeMs`.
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

  /**
   * The likely sender of a packet: the node with this address and port, or else the only node with this IP
   * address.
   */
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

  /**
   * Picks up to `count` different nodes at random for which `accepts` is true. It may find fewer than there
   * are.
   */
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

  /** Starts a probe round in a new order, and removes the nodes for which `isGone` is true. */
  startRound(isGone: (peer: Peer) => boolean): void {
    this.#order.restart();
    let kept = 0;
    for (const peer of this.#peers) {
      if (isGone(peer)) {
        this.#byName.delete(peer.name);
        this.#forget(peer);
        this.changes.add(peer.name);
      } else {
        peer.place = kept;
        this.#peers[kept++] = peer;
      }
    }
    this.#peers.length = kept;
  }

  /** Smooths the round-trip time as TCP does (RFC 6298). */
  noteRoundTrip({ name }: Peer, sampleMs: number): void {
    const before = this.#rtts.get(name);
    this.#rtts.set(name, before === undefined ? sampleMs : before + (sampleMs - before) * RTT_GAIN);
  }

  /** A copy for the layer above. */
  memberOf({ name, addr, meta, state, incarnation, stateChangeMs, hasStopped }: Peer): Member {
    const rttMs = this.#rtts.get(name);
    const member = { name, addr, meta: meta ?? NO_BYTES, state, incarnation, stateChangeMs, rttMs };
    return state === 'dead' && hasStopped === true ? { ...member, hasStopped } : member;
  }

  #forget(peer: OwnPeer): void {
    if (isUp(peer)) this.#upCount -= 1;
    this.#rtts.delete(peer.name);
    this.#unindex(peer);
  }

  #index(peer: OwnPeer): void {
    this.#byAddress.set(addressKey(peer.addr), peer);
    this.#byIp.getOrInsertComputed(peer.addr.ip, () => new Set()).add(peer);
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

/**
 * A random permutation of the indexes 0 .. n-1, computed on demand: a Fisher–Yates shuffle that stores only
 * its swaps. Each index occurs once in a round. An index that is added during a round gets a random position
 * in the rest of it.
 */
export class ProbeOrder {
  readonly #rng: Rng;
  /** Position → the index that was swapped there. */
  readonly #swapped = new Map<number, number>();
  #next = 0;

  constructor(rng: Rng) {
    this.#rng = rng;
  }

  /** The next of `size` indexes; undefined at the end of the round. */
  next(size: number): number | undefined {
    if (this.#next >= size) return undefined;
    const from = this.#next++;
    const to = from + below(this.#rng, size - from);
    const place = this.#swapped.get(to) ?? to;
    if (to !== from) this.#swapped.set(to, this.#swapped.get(from) ?? from);
    this.#swapped.delete(from);
    return place;
  }

  restart(): void {
    this.#swapped.clear();
    this.#next = 0;
  }
}

/** Like `pick`, but finds fewer than `count` nodes only if there are no more. It may read the whole table. */
export function pickFully(table: Members, count: number, accepts: (peer: Peer) => boolean): Peer[] {
  const picked = table.pick(count, accepts);
  for (const peer of table.all()) {
    if (picked.length >= count) break;
    if (accepts(peer) && !picked.some(({ name }) => name === peer.name)) picked.push(peer);
  }
  return picked;
}
