/**
 * Rows of one network: the owner of each MAC, and the resulting forwarding, neighbour and flood rows.
 *
 * Each refresh* compares the wanted row of one key with the last emitted one and emits only the difference. So the
 * cost is proportional to the change, and deleting a losing claim never deletes the winner's row.
 */
import type { PublishedPorts, ServiceRole } from '../state/values/endpoint.ts';
import type { ClaimedIp, IpOwner } from './ip-owner.ts';
import { RankedMacs } from './ranked-macs.ts';
import type { OwnNetwork, RowChange, WantedRow } from './rows.ts';

/** The winning claim on a MAC. */
export interface Winner {
  readonly owner: string;
  readonly held: boolean;
  readonly ips: readonly ClaimedIp[];
  readonly name: string;
  readonly aliases?: readonly string[];
  readonly ports?: readonly PublishedPorts[];
  /** Undefined: it only has a name. */
  readonly role?: ServiceRole;
}

/** The peer index of an owner; undefined if it is unknown or this host. */
export type PeerOf = (owner: string) => number | undefined;

interface Neighbour {
  readonly mac: number;
  readonly isSure: boolean;
}

/** Called when an IP is assigned to another MAC than before. Local containers must update their neighbour entry. */
export type OnReassigned = (ip: string, mac: number) => void;

/** Number of IPs for which the last assigned MAC is stored. */
const ASSIGNED_MAX = 65_536;

export class NetworkTable {
  #own: OwnNetwork;
  readonly #self: string;
  readonly #peerOf: PeerOf;
  readonly #emit: (change: RowChange) => void;
  readonly #onReassigned: OnReassigned;

  readonly #winners = new Map<number, Winner>();
  readonly #macsOfOwner = new Map<string, Set<number>>();
  readonly #macsOfIp = new Map<string, RankedMacs>();
  readonly #macsOfName = new Map<string, Set<number>>();
  /** The last MAC that each IP was assigned to, even if it is gone; oldest first. */
  readonly #assigned = new Map<string, number>();
  readonly #pinned = new Map<number, number>();
  readonly #floodHolders = new Map<number, number>();
  /** Rows as emitted. */
  readonly #fdb = new Map<number, { peer: number; pinned: boolean }>();
  readonly #neighbours = new Map<string, Neighbour>();

  constructor(
    own: OwnNetwork,
    self: string,
    peerOf: PeerOf,
    emit: (change: RowChange) => void,
    onReassigned: OnReassigned,
  ) {
    this.#own = own;
    this.#onReassigned = onReassigned;
    this.#self = self;
    this.#peerOf = peerOf;
    this.#emit = emit;
    emit(rowOf(own));
  }

  get own(): OwnNetwork {
    return this.#own;
  }

  /** Its endpoints stay reachable, whether it gets broadcasts or not. */
  setPassive(isPassive: boolean): void {
    const { network, isPassive: wasPassive = false } = this.#own;
    if (isPassive === wasPassive) return;
    this.#own = { ...this.#own, isPassive };
    const op = isPassive ? 'flood-del' : 'flood-put';
    for (const peer of this.#floodHolders.keys()) this.#emit({ op, network, peer });
  }

  winner(mac: number): Winner | undefined {
    return this.#winners.get(mac);
  }

  winners(): ReadonlyMap<number, Winner> {
    return this.#winners;
  }

  setWinner(mac: number, winner: Winner | undefined): void {
    const before = this.#winners.get(mac);
    if (before !== undefined) dropFrom(this.#macsOfOwner, before.owner, mac);
    for (const name of namesOf(before)) dropFrom(this.#macsOfName, name, mac);
    for (const name of namesOf(winner)) addTo(this.#macsOfName, name, mac);
    if (winner === undefined) this.#winners.delete(mac);
    else {
      this.#winners.set(mac, winner);
      addTo(this.#macsOfOwner, winner.owner, mac);
    }
    for (const { ip } of before?.ips ?? []) this.#dropIp(ip, mac);
    if (winner !== undefined) for (const claimed of winner.ips) this.#addIp(claimed, mac, winner);
    this.#refreshFdb(mac);
    for (const { ip } of before?.ips ?? []) this.#refreshNeighbour(ip);
    for (const { ip } of winner?.ips ?? []) this.#refreshNeighbour(ip);
  }

  /** Endpoints with this name or alias, in lower case. */
  named(name: string): readonly Winner[] {
    return Array.from(this.#macsOfName.get(name) ?? [], (mac) => this.#winners.get(mac)!);
  }

  /** The endpoint that has an IP. */
  ipOwner(ip: string): IpOwner | undefined {
    return this.#macsOfIp.get(ip)?.best();
  }

  /** Whether another MAC claims one of the endpoint's IP addresses too. */
  isContested(winner: Winner | undefined): boolean {
    return winner?.ips.some(({ ip }) => (this.#macsOfIp.get(ip)?.size ?? 0) > 1) === true;
  }

  /** Call when the peer index of the owner has changed. */
  refreshOwner(owner: string): void {
    for (const mac of this.#macsOfOwner.get(owner) ?? []) this.#refreshFdb(mac);
  }

  /** Sets a configured MAC of a static peer, which overrides all claims. */
  pin(mac: number, peer: number | undefined): void {
    if (peer === undefined) this.#pinned.delete(mac);
    else this.#pinned.set(mac, peer);
    this.#refreshFdb(mac);
  }

  /** Changes the number of owners that need broadcast frames at this peer. */
  holdFlood(peer: number, delta: 1 | -1): void {
    const holders = (this.#floodHolders.get(peer) ?? 0) + delta;
    const { network, isPassive } = this.own;
    if (holders > 0) this.#floodHolders.set(peer, holders);
    else this.#floodHolders.delete(peer);
    if (isPassive === true) return;
    if (holders === 1 && delta === 1) this.#emit({ op: 'flood-put', network, peer });
    if (holders === 0) this.#emit({ op: 'flood-del', network, peer });
  }

  /** All rows of this network except peers. */
  *wanted(): Generator<WantedRow> {
    const { network, isPassive } = this.own;
    yield rowOf(this.own);
    for (const peer of isPassive === true ? [] : this.#floodHolders.keys())
      yield { op: 'flood-put', network, peer };
    for (const [mac, row] of this.#fdb) yield { op: 'fdb-put', network, mac, ...row };
    for (const [ip, row] of this.#neighbours) yield { op: 'neighbour-put', network, ip, ...row };
  }

  #refreshFdb(mac: number): void {
    const { network } = this.own;
    const wanted = this.#wantedFdb(mac);
    const actual = this.#fdb.get(mac);
    if (wanted === undefined) {
      if (this.#fdb.delete(mac)) this.#emit({ op: 'fdb-del', network, mac });
    } else if (wanted.peer !== actual?.peer || wanted.pinned !== actual.pinned) {
      this.#fdb.set(mac, wanted);
      this.#emit({ op: 'fdb-put', network, mac, ...wanted });
    }
  }

  #wantedFdb(mac: number): { peer: number; pinned: boolean } | undefined {
    const pinned = this.#pinned.get(mac);
    if (pinned !== undefined) return { peer: pinned, pinned: true };
    const winner = this.#winners.get(mac);
    if (winner === undefined || winner.owner === this.#self) return undefined;
    const peer = this.#peerOf(winner.owner);
    return peer === undefined ? undefined : { peer, pinned: false };
  }

  /**
   * There is no row for unclaimed IPs and for those on this host, which answer themselves. Only assigned addresses
   * are certain. One that was merely seen may have moved without notice.
   */
  #refreshNeighbour(ip: string): void {
    const { network } = this.own;
    const best = this.ipOwner(ip);
    const isSure = best !== undefined && best.isAssigned && !best.held;
    if (isSure) this.#noteAssigned(ip, best.mac);
    const wanted = best === undefined || best.owner === this.#self ? undefined : { mac: best.mac, isSure };
    const actual = this.#neighbours.get(ip);
    if (wanted === undefined) {
      if (actual === undefined) return;
      this.#neighbours.delete(ip);
      this.#emit({ op: 'neighbour-del', network, ip, mac: actual.mac });
    } else if (wanted.mac !== actual?.mac || wanted.isSure !== actual.isSure) {
      this.#neighbours.set(ip, wanted);
      this.#emit({ op: 'neighbour-put', network, ip, ...wanted });
    }
  }

  #noteAssigned(ip: string, mac: number): void {
    const before = this.#assigned.get(ip);
    if (before === mac) return;
    this.#assigned.delete(ip);
    this.#assigned.set(ip, mac);
    if (this.#assigned.size > ASSIGNED_MAX) this.#assigned.delete(this.#assigned.keys().next().value!);
    if (before !== undefined) this.#onReassigned(ip, mac);
  }

  #addIp(
    { ip, sinceMs, isAssigned, isFirstRelease = false }: ClaimedIp,
    mac: number,
    { owner, held }: Winner,
  ): void {
    let macs = this.#macsOfIp.get(ip);
    if (macs === undefined) {
      macs = new RankedMacs();
      this.#macsOfIp.set(ip, macs);
    }
    macs.set({ owner, held, mac, sinceMs, isAssigned, isFirstRelease });
  }

  #dropIp(ip: string, mac: number): void {
    const macs = this.#macsOfIp.get(ip);
    macs?.delete(mac);
    if (macs?.size === 0) this.#macsOfIp.delete(ip);
  }
}

function rowOf({ network, vni, suppress, sealed }: OwnNetwork): WantedRow {
  return { op: 'network-put', network, vni, suppress, sealed };
}

/** The name and the aliases of an endpoint, in lower case. */
export function namesOf(winner: Winner | undefined): readonly string[] {
  if (winner === undefined) return [];
  const { name, aliases = [] } = winner;
  return name === '' ? aliases : [name.toLowerCase(), ...aliases];
}

function addTo(sets: Map<string, Set<number>>, key: string, member: number): void {
  const set = sets.get(key);
  if (set === undefined) sets.set(key, new Set([member]));
  else set.add(member);
}

function dropFrom(sets: Map<string, Set<number>>, key: string, member: number): void {
  const set = sets.get(key);
  if (set?.delete(member) === true && set.size === 0) sets.delete(key);
}
