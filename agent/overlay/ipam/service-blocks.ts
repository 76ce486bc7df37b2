/**
 * Keeps virtual IPs and containers' addresses apart in the service blocks (proto/ipam/service-block.ts). The
 * pools learn which addresses are virtual IPs, and the services learn which ones a container may need.
 *
 * The ranges of Docker's own IPAM are in the allocation records. Other such addresses are known only to one
 * host: its configured `ip-range`, auxiliary addresses, and static addresses, also of stopped containers. A
 * host announces those inside the block in table 31, under the pool's key, as CIDRs separated by spaces.
 */
import { encodeText, toHex } from '../../../proto/bytes.ts';
import { blockText, holds, intersect, merge, parseAddress, parseBlock } from '../../../proto/ipam/block.ts';
import type { Block } from '../../../proto/ipam/block.ts';
import { serviceBlockOf } from '../../../proto/ipam/service-block.ts';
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

/** With the longest IPv6 prefixes, this many fit into a record. */
const CIDRS_MAX = 20;

export class ServiceBlocks {
  /** Signals that `spacesOf` has changed for a network that `setVirtual` has named. */
  readonly changed = new Signal();
  readonly #options: ServiceBlocksOptions;
  /** The virtual IPs of the attached networks that have services, by their ID. */
  #virtual: ReadonlyMap<string, ReadonlySet<string>> = new Map();
  readonly #fed = new WeakMap<NetworkPool, ReadonlySet<string> | undefined>();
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

  setVirtual(virtual: ReadonlyMap<string, ReadonlySet<string>>): void {
    this.#virtual = virtual;
    this.#feed();
    this.#fingerprint = this.#currentFingerprint();
  }

  isVirtual(id: string, ip: string): boolean {
    return this.#virtual.get(id)?.has(ip) === true;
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
      const ips = this.#virtual.get(network.id);
      if (this.#fed.get(networkPool) === ips) continue;
      this.#fed.set(networkPool, ips);
      pool.space.setVirtual(new Set([...(ips ?? [])].flatMap((ip) => parseAddress(ip, family) ?? [])));
    }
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

    for (const networkPool of this.#options.pools.pools()) {
      const blocks = this.#ownReservations(networkPool).slice(0, CIDRS_MAX);
      if (blocks.length === 0) continue;
      const key = networkPool.pool.options.pool;
      const text = blocks.map((block) => blockText(block, networkPool.family)).join(' ');
      state.put(now, 0, TABLE.reservedAddresses, key, encodeText(text));
      this.#announced.set(toHex(key), key);
    }
    for (const [hex, key] of before)
      if (!this.#announced.has(hex)) state.delete(now, 0, TABLE.reservedAddresses, key);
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
    const { state, isOlder } = this.#options;
    const { pool, network, family, gateway } = networkPool;
    const owners = pool.view.owners().map(({ name, record }) => ({ name, ...record.allocation }));
    const older = owners.filter(({ name, own }) => intersect(own, [block]).length > 0 && isOlder(name));
    const announced = state
      .claims(0, TABLE.reservedAddresses, toHex(pool.options.pool))
      .filter(({ owner }) => owner !== pool.view.self && state.rights.mayUseNetwork(owner, network.name))
      .flatMap(({ value }) => blocksOf(String.fromCharCode(...value).split(' ', CIDRS_MAX), family));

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

function single(address: bigint): Block {
  return { base: address, bits: 0 };
}

function blocksOf(cidrs: readonly string[], family: Family): Block[] {
  return cidrs.map(parseBlock).flatMap((parsed) => (parsed?.family === family ? parsed.block : []));
}
