/**
 * Keeps virtual IPs and containers' addresses apart in the service blocks (proto/ipam/service-block.ts). The
 * pools learn which addresses are virtual IPs, and the services learn which ones a container may need.
 *
 * The ranges of Docker's own IPAM are in the allocation records. Other such addresses are known only to one
 * host: its configured `ip-range`, auxiliary addresses, and static addresses, also of stopped containers. A
 * host announces those inside the block in table 31, under the pool's key, as CIDRs separated by spaces.
 *
 * A host allocates its first container's address before it has the network's records. The hosts that claim
 * virtual IPs therefore also announce them in table 31, as a bitmap under the pool's key and one more byte.
 */
import { encodeText, toHex } from '../../../proto/bytes.ts';
import { blockText, holds, intersect, merge, parseAddress, parseBlock } from '../../../proto/ipam/block.ts';
import type { Block } from '../../../proto/ipam/block.ts';
import { decodeBitmap, encodeBitmap, serviceBlockOf } from '../../../proto/ipam/service-block.ts';
import type { Family } from '../../../proto/prefix.ts';
import type { AddressSpace } from '../../../proto/services/address.ts';
import { TABLE } from '../../../proto/state/interface.ts';
import type { StateNode } from '../../../proto/state/interface.ts';
import { monotonicMs } from '../../platform/base/clock.ts';
import { Signal } from '../../platform/base/signal.ts';
import type { NetworkDefinition } from '../networks/interface.ts';
import type { AddressPools } from './address-pools.ts';
import type { NetworkPool } from './network-pool.ts';
import { sharedPartOf } from './pod-cidrs.ts';

export interface ServiceBlocksOptions {
  readonly state: Pick<StateNode, 'put' | 'delete' | 'claims' | 'rights'>;
  readonly pools: Pick<AddressPools, 'pools' | 'poolOf'>;
  readonly definitionOf: (id: string) => NetworkDefinition | undefined;
  /** The `ip-range` of a network in this host's configuration. */
  readonly ipRangeOf: (name: string) => string | undefined;
  /** Until 0.10.0: whether a host runs 0.8.0, which allocates from a service block like from any other. */
  readonly isOlder: (host: string) => boolean;
}

/** The virtual IPs of one network on this host. */
export interface VirtualIps {
  readonly held: ReadonlySet<string>;
  /** Those that this host tells the other hosts' pools. */
  readonly announced: readonly string[];
}

const BITMAP_SUFFIX = 1;
/** With the longest IPv6 prefixes, this many fit into a record. */
const CIDRS_MAX = 20;

export class ServiceBlocks {
  /** Signals that `spacesOf` has changed for a network that `setVirtual` has named. */
  readonly changed = new Signal();
  readonly #options: ServiceBlocksOptions;
  /** The virtual IPs of the attached networks that have services, by their ID. */
  #virtual: ReadonlyMap<string, VirtualIps> = new Map();
  /** What each pool's virtual IPs were last computed from. */
  readonly #fed = new WeakMap<NetworkPool, readonly unknown[]>();
  /** The keys of this host's records, by their hex text. */
  #announced = new Map<string, Uint8Array>();
  #fingerprint = '';

  constructor(options: ServiceBlocksOptions) {
    this.#options = options;
  }

  /** The subnets of a network. Undefined if its definition is unknown. */
  spacesOf(id: string): AddressSpace[] | undefined {
    const network = this.#options.definitionOf(id);
    if (network === undefined) return undefined;

    const subnets = [network.subnet, network.subnet6].filter((subnet) => subnet !== undefined);
    return subnets.flatMap((subnet) => {
      const parsed = parseBlock(sharedPartOf(network.labels, subnet) ?? subnet);
      if (parsed === undefined) return [];

      const { family } = parsed;
      const block = serviceBlockOf(parsed.block);
      const pool = this.#options.pools.poolOf(network.id, family);
      return { family, block, ...(block && pool ? this.#reservedIn(pool, block) : { reserved: [] }) };
    });
  }

  setVirtual(virtual: ReadonlyMap<string, VirtualIps>): void {
    this.#virtual = virtual;
    this.#feed();
    this.#announce();
    this.#fingerprint = this.#currentFingerprint();
  }

  isVirtual(id: string, ip: string): boolean {
    return this.#virtual.get(id)?.held.has(ip) === true;
  }

  /** Call when the pools, the members or the records of table 31 may have changed. */
  update(): void {
    this.#feed();
    this.#announce();

    const before = this.#fingerprint;
    this.#fingerprint = this.#currentFingerprint();
    if (this.#fingerprint !== before) this.changed.emit();
  }

  #feed(): void {
    for (const networkPool of this.#options.pools.pools()) {
      const { network, family, pool } = networkPool;
      const block = pool.space.serviceBlock;
      if (block === undefined) continue;

      const own = this.#virtual.get(network.id)?.held;
      const bitmaps = this.#valuesOfOthers(networkPool, bitmapKey(networkPool));
      const [before, inputs] = [this.#fed.get(networkPool), [own, ...bitmaps]];
      if (before?.length === inputs.length && inputs.every((each, index) => each === before[index])) continue;

      this.#fed.set(networkPool, inputs);
      const others = bitmaps.flatMap((bitmap) => decodeBitmap(block, bitmap));
      pool.space.setVirtual(new Set([...addressesOf([...(own ?? [])], family), ...others]));
    }
  }

  /** A worker's record counts only for a network that the worker may use. */
  #valuesOfOthers({ pool, network }: NetworkPool, key: Uint8Array): Uint8Array[] {
    const { state } = this.#options;
    return state
      .claims(0, TABLE.reservedAddresses, toHex(key))
      .filter(({ owner }) => owner !== pool.view.self && state.rights.mayUseNetwork(owner, network.name))
      .map(({ value }) => value);
  }

  #currentFingerprint(): string {
    const spaces = Array.from(this.#virtual.keys(), (id) => this.spacesOf(id));
    return JSON.stringify(spaces, (_, value: unknown) => (typeof value === 'bigint' ? `${value}` : value));
  }

  #announce(): void {
    const { state } = this.#options;
    const now = monotonicMs();
    const before = this.#announced;
    this.#announced = new Map();

    for (const [key, value] of this.#options.pools.pools().flatMap((pool) => this.#recordsOf(pool))) {
      state.put(now, 0, TABLE.reservedAddresses, key, value);
      this.#announced.set(toHex(key), key);
    }
    for (const [hex, key] of before)
      if (!this.#announced.has(hex)) state.delete(now, 0, TABLE.reservedAddresses, key);
  }

  #recordsOf(networkPool: NetworkPool): [key: Uint8Array, value: Uint8Array][] {
    const { pool, network, family } = networkPool;
    const records: [Uint8Array, Uint8Array][] = [];

    const reserved = this.#ownReservations(networkPool).slice(0, CIDRS_MAX);
    const text = reserved.map((block) => blockText(block, family)).join(' ');
    if (text !== '') records.push([pool.options.pool, encodeText(text)]);

    const block = pool.space.serviceBlock;
    const virtual = addressesOf(this.#virtual.get(network.id)?.announced ?? [], family);
    if (block && virtual.length > 0) records.push([bitmapKey(networkPool), encodeBitmap(block, virtual)]);
    return records;
  }

  /** The record omits the addresses that overlayd has chosen, so that it does not change with every start. */
  #ownReservations({ pool: { space }, network, family }: NetworkPool): Block[] {
    const block = space.serviceBlock;
    if (block === undefined) return [];

    const requested = space.holders.now
      .entries()
      .filter(([address, { name, isFixed }]) => holds(block, address) && (isFixed || name === ''))
      .map(([address]) => address);
    const addresses = [...space.holders.kept, ...requested].map(single);
    const range = blocksOf([this.#options.ipRangeOf(network.name) ?? ''], family);
    return intersect([...range, ...addresses], [block]).sort((a, b) => b.bits - a.bits);
  }

  #reservedIn(networkPool: NetworkPool, block: Block): Pick<AddressSpace, 'reserved' | 'olderHosts'> {
    const { isOlder } = this.#options;
    const { pool, family, gateway } = networkPool;
    const owners = pool.view.owners().map(({ name, record }) => ({ name, ...record.allocation }));
    const older = owners.filter(({ name, own }) => intersect(own, [block]).length > 0 && isOlder(name));
    const announced = this.#valuesOfOthers(networkPool, pool.options.pool).flatMap((value) =>
      blocksOf(String.fromCharCode(...value).split(' ', CIDRS_MAX), family),
    );

    const reserved = merge([
      ...[gateway, ...pool.space.used].filter((address) => holds(block, address)).map(single),
      ...this.#ownReservations(networkPool),
      ...announced,
      ...owners.flatMap(({ docker }) => docker),
      ...older.flatMap(({ own }) => own),
    ]);
    return { reserved: intersect(reserved, [block]), olderHosts: older.map(({ name }) => name).sort() };
  }
}

function bitmapKey({ pool }: NetworkPool): Uint8Array {
  return Uint8Array.of(...pool.options.pool, BITMAP_SUFFIX);
}

function addressesOf(ips: readonly string[], family: Family): bigint[] {
  return ips.flatMap((ip) => parseAddress(ip, family) ?? []);
}

function single(address: bigint): Block {
  return { base: address, bits: 0 };
}

function blocksOf(cidrs: readonly string[], family: Family): Block[] {
  return cidrs.map(parseBlock).flatMap((parsed) => (parsed?.family === family ? parsed.block : []));
}
