/**
 * Tracks the owner of each MAC on one network, and computes the network's FDB, neighbour and flood rows.
 *
 * Each refresh method compares the wanted row of one key with the row that was last emitted, and emits only
 * the difference. The cost is therefore proportional to the change, and deleting a losing claim never deletes
 * the winner's row.
 */
import type { PublishedPorts, ServiceRole } from '../state/values/endpoint.ts';
import { isLinkLocal } from './ip-owner.ts';
import type { ClaimedIp, IpOwner } from './ip-owner.ts';
import { RankedMacs } from './ranked-macs.ts';
import type { OwnNetwork, RowChange, WantedRow } from './rows.ts';

/** An endpoint, as described by the winning claim on its MAC. */
export interface Winner {
  /** The host that the endpoint is on. */
  readonly owner: string;
  /** The host is down, and its records are kept until their hold time expires. */
  readonly held: boolean;
  readonly ips: readonly ClaimedIp[];
  readonly name: string;
  readonly aliases?: readonly string[];
  readonly ports?: readonly PublishedPorts[];
  /** The endpoint's health and service labels, if its record has any. */
  readonly role?: ServiceRole;
  /** Identifies the container's description, on a network with the option `discovery`. */
  readonly digest?: string;
  /** The wall-clock time at which the container got this interface. */
  readonly startedMs?: number;
  /** The container's Compose project, if its host announces one. */
  readonly project?: string;
  /**
   * The endpoint claims a floating address. The record does not tell which of its unassigned addresses that
   * is.
   */
  readonly hasFloating?: boolean;
}

/** Returns the peer index of a host, or undefined for an unknown host and for this host. */
export type PeerOf = (owner: string) => number | undefined;

interface Neighbour {
  readonly mac: number;
  readonly isSure: boolean;
}

/**
 * Called when an IP is assigned to another MAC than before, or when a floating address appears at a MAC on
 * another host. Local containers must update their neighbour entry.
 */
export type OnReassigned = (ip: string, mac: number) => void;

/** The limit on IP addresses whose last assigned MAC is remembered. */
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
  /**
   * The last MAC that each IP address was assigned to, even if that endpoint is gone. The oldest entry is
   * first.
   */
  readonly #assigned = new Map<string, number>();
  readonly #pinned = new Map<number, number>();
  readonly #floodHolders = new Map<number, number>();
  /** The FDB and neighbour rows as they were last emitted. */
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

  /** A passive network has no flood rows. Its endpoints stay reachable by unicast. */
  setPassive(isPassive: boolean): void {
    const { network, isPassive: wasPassive = false } = this.#own;
    if (isPassive === wasPassive) return;
    this.#own = { ...this.#own, isPassive };
    const op = isPassive ? 'flood-del' : 'flood-put';
    for (const peer of this.#floodHolders.keys()) this.#emit({ op, network, peer });
  }

  /** Changes only the network's own row, so its gateways, services and local MACs stay in the core. */
  setEncrypted(encrypted: boolean): void {
    this.#own = { ...this.#own, encrypted };
    this.#emit(rowOf(this.#own));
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

  /** The endpoints that have this name or alias. `name` must be in lower case. */
  named(name: string): readonly Winner[] {
    return Array.from(this.#macsOfName.get(name) ?? [], (mac) => this.#winners.get(mac)!);
  }

  /** The winning claim on an IP address. */
  ipOwner(ip: string): IpOwner | undefined {
    return this.#macsOfIp.get(ip)?.best();
  }

  /** Reports all floating addresses on other hosts again. */
  reportFloating(): void {
    for (const [ip, row] of this.#neighbours) this.#reportIfFloating(ip, row);
  }

  /** Whether another MAC claims one of the endpoint's IP addresses too. */
  isContested(winner: Winner | undefined): boolean {
    return winner?.ips.some(({ ip }) => (this.#macsOfIp.get(ip)?.size ?? 0) > 1) === true;
  }

  /** Call when the peer index of a host has changed. */
  refreshOwner(owner: string): void {
    for (const mac of this.#macsOfOwner.get(owner) ?? []) this.#refreshFdb(mac);
  }

  /** Pins a MAC to a static peer, which overrides all claims. An undefined peer removes the pin. */
  pin(mac: number, peer: number | undefined): void {
    if (peer === undefined) this.#pinned.delete(mac);
    else this.#pinned.set(mac, peer);
    this.#refreshFdb(mac);
  }

  /** Changes a peer's reference count in the flood list. Several hosts can share one peer address. */
  holdFlood(peer: number, delta: 1 | -1): void {
    const holders = (this.#floodHolders.get(peer) ?? 0) + delta;
    const { network, isPassive } = this.own;
    if (holders > 0) this.#floodHolders.set(peer, holders);
    else this.#floodHolders.delete(peer);
    if (isPassive === true) return;
    if (holders === 1 && delta === 1) this.#emit({ op: 'flood-put', network, peer });
    if (holders === 0) this.#emit({ op: 'flood-del', network, peer });
  }

  /** All rows of this network, without the peer rows. */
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
   * There is no neighbour row for an unclaimed address, or for an endpoint on this host, which answers ARP
   * and ND itself. Only an assigned address is marked as certain, because a learned address may have moved
   * without notice. An assigned address stays certain while its host is down. That host forwards no ARP
   * request, and a client that gets no reply fails with "no route to host" instead of waiting for the end of
   * a restart.
   */
  #refreshNeighbour(ip: string): void {
    const { network } = this.own;
    const best = this.ipOwner(ip);
    const isSure = best !== undefined && best.isAssigned;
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
      if (wanted.mac !== actual?.mac) this.#reportIfFloating(ip, wanted);
    }
  }

  /**
   * The holder's own announcement is a single datagram, and is lost if this host is down or unreachable. The
   * first claim that this host sees is reported too, because the address may have moved during a restart.
   */
  #reportIfFloating(ip: string, { mac, isSure }: Neighbour): void {
    if (!isSure && this.#winners.get(mac)?.hasFloating === true && !isLinkLocal(ip))
      this.#onReassigned(ip, mac);
  }

  #noteAssigned(ip: string, mac: number): void {
    const before = this.#assigned.get(ip);
    if (before === mac) return;
    this.#assigned.delete(ip);
    this.#assigned.set(ip, mac);
    if (this.#assigned.size > ASSIGNED_MAX) this.#assigned.delete(this.#assigned.keys().next().value!);
    if (before !== undefined) this.#onReassigned(ip, mac);
  }

  #addIp({ ip, sinceMs, isAssigned }: ClaimedIp, mac: number, { owner, held }: Winner): void {
    let macs = this.#macsOfIp.get(ip);
    if (macs === undefined) {
      macs = new RankedMacs();
      this.#macsOfIp.set(ip, macs);
    }
    macs.set({ owner, held, mac, sinceMs, isAssigned });
  }

  #dropIp(ip: string, mac: number): void {
    const macs = this.#macsOfIp.get(ip);
    macs?.delete(mac);
    if (macs?.size === 0) this.#macsOfIp.delete(ip);
  }
}

function rowOf({ network, vni, suppress, encrypted }: OwnNetwork): WantedRow {
  return { op: 'network-put', network, vni, suppress, encrypted };
}

/** The name and the aliases of an endpoint, in lower case. */
export function namesOf(winner: Winner | undefined): readonly string[] {
  if (winner === undefined) return [];
  const { name, aliases = [] } = winner;
  return name === '' ? aliases : [name.toLowerCase(), ...aliases];
}

/**
 * The time at which the first backend of an endpoint's services appeared, or Infinity if the record does not
 * tell.
 */
export function servicesSince({ role, ips }: Pick<Winner, 'role' | 'ips'>): number {
  if (role !== undefined && role.sinceMs > 0) return role.sinceMs;
  return Math.min(...ips.flatMap(({ sinceMs, isAssigned }) => (isAssigned && sinceMs > 0 ? sinceMs : [])));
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
