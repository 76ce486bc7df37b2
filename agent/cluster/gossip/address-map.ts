/**
 * The hosts behind 1:1 NAT that share a private network with this host. Membership and records know such a
 * host only by its public address. The gossip sockets and the data path use its local address instead,
 * because NAT may not hairpin.
 *
 * agent/cluster/underlay/private-peers.ts decides which hosts are listed.
 */
import { Hook } from '../../platform/base/hook.ts';
import { Signal } from '../../platform/base/signal.ts';

/** A gossip datagram or connection, with its untranslated source address. */
export interface Arrival {
  readonly ip: string;
  readonly kind: 'datagram' | 'connection';
}

type Entries = readonly (readonly [publicIp: string, localIp: string])[];

export class AddressMap {
  readonly changed = new Signal();
  /** A datagram that arrives through an uplink has the announced address of its sender. */
  readonly received = new Signal<Arrival>();
  /** Whether gossip datagrams for this translated address are left unsent. Streams are not affected. */
  readonly withholds = new Hook<(ip: string) => boolean>();
  readonly #localOf: Map<string, string>;
  readonly #publicOf: Map<string, string>;
  readonly #oneWay: Set<string>;

  constructor(mutual: Entries = [], oneWay: Entries = []) {
    const entries = [...mutual, ...oneWay];
    this.#localOf = new Map(entries);
    this.#publicOf = new Map(entries.map(([publicIp, localIp]) => [localIp, publicIp]));
    this.#oneWay = new Set(oneWay.map(([publicIp]) => publicIp));
  }

  /**
   * The public addresses of the listed hosts that do not list this one. This host uses an uplink and a
   * mapping with them, as across a router, but at their local address.
   */
  get oneWay(): ReadonlySet<string> {
    return this.#oneWay;
  }

  /** Whether the two hosts use each other's local address. */
  isMutual(publicIp: string): boolean {
    return this.#localOf.has(publicIp) && !this.#oneWay.has(publicIp);
  }

  /** The local addresses by public address, the oldest first. */
  get entries(): ReadonlyMap<string, string> {
    return this.#localOf;
  }

  /** The address to which this host sends the packets for an announced address. */
  toLocal(ip: string): string {
    return this.#localOf.get(ip) ?? ip;
  }

  /** The announced address of the host that has sent a packet from this address. */
  toAnnounced(ip: string): string {
    return this.#publicOf.get(ip) ?? ip;
  }

  /** Replaces the entries that have one of the two addresses. */
  set(publicIp: string, localIp: string, isOneWay = false): void {
    this.#remove(publicIp);
    this.#remove(this.toAnnounced(localIp));

    this.#localOf.set(publicIp, localIp);
    this.#publicOf.set(localIp, publicIp);
    if (isOneWay) this.#oneWay.add(publicIp);

    this.changed.emit();
  }

  delete(publicIp: string): void {
    if (this.#remove(publicIp)) this.changed.emit();
  }

  #remove(publicIp: string): boolean {
    const localIp = this.#localOf.get(publicIp);
    if (localIp !== undefined) this.#publicOf.delete(localIp);
    this.#oneWay.delete(publicIp);
    return this.#localOf.delete(publicIp);
  }
}
