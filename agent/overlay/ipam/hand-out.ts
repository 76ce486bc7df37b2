/**
 * Allocates and releases addresses and blocks on this host. Each allocation is saved before it is returned.
 * If this host has no free address, the request waits while other hosts are asked.
 */
import type { Block } from '../../../proto/ipam/block.ts';
import { anyHolds, parseAddress } from '../../../proto/ipam/block.ts';
import { addressOf, widthOf } from '../../../proto/prefix.ts';
import type { Family } from '../../../proto/prefix.ts';
import { ipFamily } from '../../platform/config/address.ts';
import { OverlaydError } from '../../platform/base/errors.ts';
import type { EndpointSeen } from './collisions.ts';
import type { AddressHolder, AddressRequest } from './interface.ts';
import type { NetworkPool } from './network-pool.ts';
import { takeFromPodCidr } from './pod-cidrs.ts';
import type { PoolSet } from './pool-set.ts';
import { keptForDocker, noAddressError, refusalOf, takenOn } from './refusals.ts';

/** Drives the pools. */
export interface PoolClock {
  now(): number;
  /** Schedules the next pump, shortly after, so that several changes share it. */
  soon(): void;
}

export interface HandOutOptions {
  readonly self: string;
  readonly pools: PoolSet;
  readonly clock: PoolClock;
  readonly endpoints: (vni: number) => Iterable<EndpointSeen>;
}

const REQUEST_MS = 10_000;
/** The further wait for a donor that many new hosts ask at once. Docker gives up after 30 s in all. */
const BUSY_MS = 15_000;
/**
 * A container that moves may start here before its former host has withdrawn its record, or before the owner
 * of its address has noticed that. Only after this part of `REQUEST_MS` is the address refused as taken.
 */
export const WITHDRAWAL_MS = 4_000;
/** Default size of a block for Docker, as a power of two. */
const DOCKER_BITS = 8;
const DOCKER_MIN_BITS = 3;

export class HandOut {
  readonly #options: HandOutOptions;

  constructor(options: HandOutOptions) {
    this.#options = options;
  }

  // Addresses

  async request(networkId: string, options: AddressRequest): Promise<string> {
    const pool = this.#options.pools.get(networkId, options.family);
    const suffix = `/${widthOf(pool.family) - pool.subnet.bits}`;
    if (options.purpose === 'gateway') return `${gatewayOf(pool, options.address)}${suffix}`;
    const address = options.address === undefined ? undefined : readAddress(pool, options.address);
    const mayMove = address !== undefined && isNew(options);
    const take = (): bigint | undefined => this.#take(pool, address, options);
    const found =
      (mayMove
        ? await pool.until(() => this.#takeMoved(pool, address, options), WITHDRAWAL_MS)
        : undefined) ??
      (await pool.until(take, mayMove ? REQUEST_MS - WITHDRAWAL_MS : REQUEST_MS)) ??
      (pool.hasBusyDonor ? await pool.until(take, BUSY_MS) : undefined) ??
      (address === undefined ? await this.#takeBack(pool, options) : undefined);
    if (found !== undefined) return `${pool.text(found)}${suffix}`;
    // The network was created on several hosts at once, and another host's definition won: its pool replaces
    // this one.
    if (pool.isRemoved) return this.request(networkId, options);
    // The error names the answers of the other hosts, which stopAsking forgets.
    const error = noAddressError(pool, 'address', address);
    pool.pool.stopAsking();
    throw error;
  }

  /**
   * In a full subnet, a service without a virtual IP takes the address of the next container that stops. That
   * container must be able to start again, so it gets its address back if no host has another one.
   */
  async #takeBack(pool: NetworkPool, options: AddressRequest): Promise<bigint | undefined> {
    const former = pool.pool.space.lostToService(options.askers ?? []);
    if (former === undefined) return undefined;
    return pool.until(() => this.#take(pool, former, options), WITHDRAWAL_MS);
  }

  /** Like `#take`, but waits while another host announces the address or refuses it as taken. */
  #takeMoved(pool: NetworkPool, address: bigint, options: AddressRequest): bigint | undefined {
    if (this.#liveOwner(pool, address) === undefined) return this.#take(pool, address, options, true);
    // A change of the endpoints does not wake the pool.
    this.#options.clock.soon();
    return undefined;
  }

  /** undefined: other hosts are being asked. */
  #take(
    pool: NetworkPool,
    address: bigint | undefined,
    options: AddressRequest,
    mayMove = false,
  ): bigint | undefined {
    const { clock } = this.#options;
    const now = clock.now();
    const taking = takeFromPodCidr(pool, address, options) ?? pool.pool.take(now, address, options);
    if ('reason' in taking) {
      if (taking.reason !== 'wait') throw refusalOf(pool, address!, taking.reason);
      if (address !== undefined) this.#checkElsewhere(pool, address, mayMove);
      clock.soon();
      return undefined;
    }
    // Saved before it is returned; released again on failure.
    try {
      if (address !== undefined && isNew(options)) {
        this.#refuseSeen(pool, address);
        pool.pool.space.noteStatic(address);
      }
      pool.save(now);
    } catch (error) {
      pool.pool.release(taking.address);
      throw error;
    }
    clock.soon();
    return taking.address;
  }

  /** Throws if another host refused because the address is in use, or announces an endpoint with it. */
  #checkElsewhere(pool: NetworkPool, address: bigint, mayMove: boolean): void {
    const refused = [...pool.pool.refusals].find(([, reason]) => reason === 'address-taken')?.[0];
    const host = this.#seenOn(pool, address)?.owner ?? refused;
    if (host === undefined) return;
    const docker = pool.pool.view.peers.get(host)?.allocation?.allocation.docker ?? [];
    const isForDocker = anyHolds(docker, address);
    if (mayMove && !isForDocker) return;
    pool.pool.stopAsking();
    throw (isForDocker ? keptForDocker : takenOn)(pool, address, host);
  }

  /**
   * Refuses an address in our range that a live host announces, for example one set by hand there. A dead
   * host's record does not block it, because its container is probably being restarted here.
   */
  #refuseSeen(pool: NetworkPool, address: bigint): void {
    const owner = this.#liveOwner(pool, address);
    if (owner !== undefined) throw takenOn(pool, address, owner);
  }

  /** Another host that announces the address, and is alive. */
  #liveOwner(pool: NetworkPool, address: bigint): string | undefined {
    const seen = this.#seenOn(pool, address);
    return seen?.held === true ? undefined : seen?.owner;
  }

  #seenOn(pool: NetworkPool, address: bigint): EndpointSeen | undefined {
    const { self, endpoints } = this.#options;
    const text = pool.text(address);
    const seen = [...endpoints(pool.network.vni)].filter(
      ({ owner, ips }) => owner !== self && ips.includes(text),
    );
    return seen.find(({ held }) => held !== true) ?? seen[0];
  }

  release(networkId: string, text: string): void {
    const { pools, clock } = this.#options;
    const ip = addressOf(text);
    const family = ipFamily(ip);
    const pool = pools.find(networkId, family);
    const address = pool && parseAddress(ip, family);
    if (pool === undefined || address === undefined) return;
    if (pool.pool.release(address)) pool.save(clock.now());
    clock.soon();
  }

  /**
   * Releases all addresses that the caller does not hold after a restart: they were allocated just before a
   * crash and never used.
   */
  restore(held: Iterable<{ readonly network: string; readonly ip: string }>): void {
    const { pools, clock } = this.#options;
    const kept = new Map<NetworkPool, Set<bigint>>();
    for (const { network, ip } of held) {
      const family = ipFamily(ip);
      const pool = pools.find(network, family);
      const address = parseAddress(ip, family);
      if (pool === undefined || address === undefined) continue;
      kept.set(pool, (kept.get(pool) ?? new Set()).add(address));
    }
    for (const pool of pools) {
      const { space } = pool.pool;
      const keep = kept.get(pool) ?? new Set();
      for (const address of [...space.used, ...space.reclaimed]) {
        if (keep.has(address)) continue;
        pool.pool.release(address);
        space.holders.forget(address);
      }
      for (const address of keep) pool.pool.noteInUse(address);
    }
    clock.soon();
  }

  // Containers

  name(networkId: string, holders: Iterable<AddressHolder>): void {
    for (const { name, ip } of holders) {
      const family = ipFamily(ip);
      const address = parseAddress(ip, family);
      if (address !== undefined) this.#options.pools.find(networkId, family)?.name(address, name);
    }
    this.#options.clock.soon();
  }

  formerHolders(networkId: string, family: Family): ReadonlySet<string> {
    const past = this.#options.pools.find(networkId, family)?.pool.space.holders.past;
    return new Set(Array.from(past?.values() ?? [], ({ name }) => name));
  }

  keep(networkId: string, family: Family, fixed: Iterable<AddressHolder>): void {
    const addresses = new Map<bigint, string>();
    for (const { name, ip } of fixed) {
      const address = parseAddress(ip, family);
      if (address !== undefined) addresses.set(address, name);
    }
    this.#options.pools.find(networkId, family)?.keep(addresses);
    this.#options.clock.soon();
  }

  // Blocks

  async dockerRange(networkId: string, size: number | undefined, family?: 4 | 6): Promise<string> {
    const { pools, clock } = this.#options;
    const network = pools.network(networkId);
    const pool = pools.get(networkId, family ?? (network.subnet === undefined ? 6 : 4));
    const { bits, least } = dockerSizes(pool.subnet, size);
    if (pool.pool.view.allocation.docker.length === 0) pool.checkWritable(clock.now());
    const found =
      (await pool.until(() => this.#docker(pool, bits, bits), REQUEST_MS / 2)) ??
      (await pool.until(() => this.#docker(pool, bits, least), REQUEST_MS / 2));
    if (found !== undefined) return found;
    if (pool.isRemoved) return this.dockerRange(networkId, size, family);
    throw noAddressError(pool, 'block of addresses');
  }

  #docker(pool: NetworkPool, bits: number, least: number): string | undefined {
    const { clock } = this.#options;
    const now = clock.now();
    const block = pool.pool.dockerBlock(now, bits, least);
    clock.soon();
    if (block === undefined) return undefined;
    pool.save(now);
    return pool.blockText(block);
  }
}

/** A new endpoint cannot be using its address yet. */
function isNew({ purpose = 'endpoint' }: AddressRequest): boolean {
  return purpose === 'endpoint';
}

/** The preferred size, and the smallest one to accept. */
function dockerSizes(subnet: Block, size: number | undefined): { bits: number; least: number } {
  const most = subnet.bits - 2;
  const wanted = size === undefined ? DOCKER_BITS : Math.ceil(Math.log2(size));
  const bits = Math.max(0, Math.min(wanted, most));
  return { bits, least: size === undefined ? Math.min(DOCKER_MIN_BITS, bits) : bits };
}

function gatewayOf(pool: NetworkPool, text: string | undefined): string {
  const standing = pool.text(pool.gateway);
  if (text === undefined || readAddress(pool, text) === pool.gateway) return standing;
  throw new OverlaydError(
    'OVL_GATEWAY_DIFFERS',
    `the gateway of network "${pool.network.name}" is ${standing}, not ${text}`,
    { hint: `Use ${standing}, which is the same on every host, or omit the gateway.` },
  );
}

function readAddress(pool: NetworkPool, text: string): bigint {
  const address = parseAddress(addressOf(text), pool.family);
  if (address !== undefined) return address;
  throw new OverlaydError(
    'OVL_ADDRESS_INVALID',
    `${JSON.stringify(text)} is not an IPv${pool.family} address`,
    {
      exitCode: 2,
    },
  );
}
