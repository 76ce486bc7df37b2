import { ChangeLog } from '../../proto/change-log.ts';
import type { Address, Rng } from '../../proto/env.ts';
import { below } from '../../proto/rng.ts';
import type { Member, MemberState } from '../../proto/swim/interface.ts';
import type { Members } from '../../proto/swim/member-table.ts';
import type { MemberImage } from './member-image.ts';
import { addressKey, isUp } from '../../proto/swim/peer.ts';
import type { OwnPeer, Peer } from '../../proto/swim/peer.ts';
import { ProbeOrder } from '../../proto/swim/member-table.ts';
import { VersionKinds } from '../../proto/swim/versions.ts';
import type { VersionHolder } from '../../proto/swim/versions.ts';

/**
 * The member table of a simulated host in a converged cluster.
 *
 * Members of the image keep their place there; records that differ from it are in `#changed`. Members learned
 * later are in `#added`, placed after the image. Only `all` and `startRound` visit every node.
 */
export class ImagedMemberTable implements Members {
  readonly #image: MemberImage;
  readonly #rng: Rng;
  readonly #order: ProbeOrder;
  /** By place in the image: our own copy, or undefined for a reaped member. */
  readonly #changed = new Map<number, OwnPeer | undefined>();
  readonly #added: OwnPeer[] = [];
  /** Added members only. */
  readonly #byName = new Map<string, OwnPeer>();
  /** Added and changed members only. */
  readonly #byAddress = new Map<string, OwnPeer>();
  readonly #byIp = new Map<string, Set<OwnPeer>>();
  /** Smoothed round trips, ms, by name. */
  readonly #rtts = new Map<string, number>();
  #reaped = 0;
  readonly changes = new ChangeLog();
  /** Where the next node of a push/pull probably is: lists from the same image have the same order. */
  #expected = 0;
  #upCount: number;

  constructor(rng: Rng, image: MemberImage) {
    this.#rng = rng;
    this.#image = image;
    this.#upCount = image.upCount;
    this.#order = new ProbeOrder(rng);
  }

  get size(): number {
    return this.#places - this.#reaped;
  }

  /** Alive or suspect, ourselves included. */
  get upCount(): number {
    return this.#upCount;
  }

  get(name: string): Peer | undefined {
    const added = this.#byName.get(name);
    if (added !== undefined) return added;
    const shared = this.#image.byName.get(name);
    return shared && this.#atPlace(shared.place);
  }

  /** The order changes only when members are added or reaped. */
  *all(): Generator<Peer> {
    for (let place = 0; place < this.#places; place++) {
      const peer = this.#atPlace(place);
      if (peer !== undefined) yield peer;
    }
  }

  /** Members that differ from the image. */
  *own(): Generator<Peer> {
    for (const peer of this.#changed.values()) if (peer !== undefined) yield peer;
    yield* this.#added;
  }

  /** All other members, encoded for a push/pull. */
  packShared(): { count: number; wires: readonly Uint8Array[] } {
    return this.#image.pack(this.#changed);
  }

  /** Length of the encoded node at `at` if it equals an unchanged one of the image; else 0. */
  match(bytes: Uint8Array, at: number): number {
    const place = this.#image.find(bytes, at, this.#expected);
    if (place < 0 || this.#changed.has(place)) return 0;
    this.#expected = place + 1;
    return this.#image.wireLength(place);
  }

  /** The distinct versions in use. */
  versions(): readonly VersionHolder[] {
    const kinds = new VersionKinds();
    if (this.#changed.size < this.#image.peers.length) {
      for (const { name, vsn } of this.#image.peers.slice(0, 1)) kinds.add(name, true, vsn);
    }
    for (const { name, state, vsn } of this.own()) kinds.add(name, state === 'alive', vsn);
    return kinds.all;
  }

  /** Adds an unknown node, or replaces one of the image. */
  add(peer: OwnPeer): void {
    const shared = this.#image.byName.get(peer.name);
    if (isUp(peer)) this.#upCount += 1;
    if (shared === undefined) {
      peer.place = this.#places;
      this.#added.push(peer);
      this.#byName.set(peer.name, peer);
    } else {
      const known = this.#atPlace(shared.place);
      if (known === undefined) this.#reaped -= 1;
      else if (isUp(known)) this.#upCount -= 1;
      peer.place = shared.place;
      this.#changed.set(peer.place, peer);
    }
    this.#index(peer);
  }

  /** Returns a writable record: the same one, or a copy that replaces a shared one. */
  edit(peer: Peer): OwnPeer {
    if (this.#image.peers[peer.place] !== peer) return peer;
    const own = { ...peer };
    this.#changed.set(own.place, own);
    return own;
  }

  setState(now: number, peer: OwnPeer, state: MemberState): void {
    // Repeated messages must not change the time of the state change.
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
    const own = [...(this.#byIp.get(addr.ip) ?? [])];
    const shared = (this.#image.byIp.get(addr.ip) ?? []).flatMap((peer) => this.#stillAt(peer) ?? []);
    const sharing = new Set([...own, ...shared]);
    if (sharing.size !== 1) return undefined;
    const [only] = sharing;
    return only;
  }

  isAnyUpAt(ip: string): boolean {
    for (const peer of this.#byIp.get(ip) ?? []) if (isUp(peer)) return true;
    return (this.#image.byIp.get(ip) ?? []).some((peer) => {
      const current = this.#stillAt(peer);
      return current !== undefined && isUp(current);
    });
  }

  /** The node that announced exactly this address. */
  atExactly(addr: Address): Peer | undefined {
    const key = addressKey(addr);
    const own = this.#byAddress.get(key);
    if (own !== undefined) return own;
    const shared = this.#image.byAddress.get(key);
    return shared && this.#stillAt(shared);
  }

  /** Up to `count` different accepted nodes. Picks at random, so it may miss some. */
  pick(count: number, accepts: (peer: Peer) => boolean): Peer[] {
    const picked: Peer[] = [];
    const places = this.#places;
    for (let i = 0; i < 3 * places && picked.length < count; i++) {
      const peer = this.#atPlace(below(this.#rng, places));
      if (peer !== undefined && !picked.includes(peer) && accepts(peer)) picked.push(peer);
    }
    return picked;
  }

  /** The next node in this probe round; undefined at its end. */
  nextInRound(): Peer | undefined {
    for (;;) {
      const place = this.#order.next(this.#places);
      if (place === undefined) return undefined;
      const peer = this.#atPlace(place);
      if (peer !== undefined) return peer;
    }
  }

  /** Starts a new probe round in a new order, and removes the nodes that `isGone` returns. */
  startRound(isGone: (peer: Peer) => boolean): void {
    this.#order.restart();
    for (const [place, peer] of this.#changed) {
      if (peer === undefined || !isGone(peer)) continue;
      this.#forget(peer);
      this.#changed.set(place, undefined);
      this.#reaped += 1;
    }
    let kept = 0;
    for (const peer of this.#added) {
      if (isGone(peer)) {
        this.#byName.delete(peer.name);
        this.#forget(peer);
      } else {
        peer.place = this.#image.peers.length + kept;
        this.#added[kept++] = peer;
      }
    }
    this.#added.length = kept;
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

  get #places(): number {
    return this.#image.peers.length + this.#added.length;
  }

  #atPlace(place: number): Peer | undefined {
    const { peers } = this.#image;
    if (place >= peers.length) return this.#added[place - peers.length];
    const own = this.#changed.size === 0 ? undefined : this.#changed.get(place);
    if (own !== undefined) return own;
    return this.#reaped > 0 && this.#changed.has(place) ? undefined : peers[place];
  }

  /** The current record of a shared one, unless its address changed. */
  #stillAt(shared: Peer): Peer | undefined {
    const peer = this.#atPlace(shared.place);
    return peer?.addr === shared.addr ? peer : undefined;
  }

  #forget(peer: OwnPeer): void {
    this.changes.add(peer.name);
    if (isUp(peer)) this.#upCount -= 1;
    this.#rtts.delete(peer.name);
    this.#unindex(peer);
  }

  #index(peer: OwnPeer): void {
    this.#byAddress.set(addressKey(peer.addr), peer);
    const sharing = this.#byIp.get(peer.addr.ip);
    if (sharing === undefined) this.#byIp.set(peer.addr.ip, new Set([peer]));
    else sharing.add(peer);
  }

  #unindex(peer: OwnPeer): void {
    const key = addressKey(peer.addr);
    // A newer member may have this address now.
    if (this.#byAddress.get(key) === peer) this.#byAddress.delete(key);
    const sharing = this.#byIp.get(peer.addr.ip);
    sharing?.delete(peer);
    if (sharing?.size === 0) this.#byIp.delete(peer.addr.ip);
  }
}

/** Weight of a new sample in the smoothed round trip. */
const RTT_GAIN = 1 / 8;
const NO_BYTES = new Uint8Array(0);
