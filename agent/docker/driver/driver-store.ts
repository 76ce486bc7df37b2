/**
 * Stores the pools, addresses, networks and endpoints that Docker on this host got from overlayd, before Docker gets
 * the answer. Docker tells a driver each object only once, not even again after its own restart, so all of them are
 * kept. Records are immutable: a change replaces the whole record.
 */
import { existsSync, rmSync } from 'node:fs';
import { join } from 'node:path';
import { z } from 'zod';
import type { Log } from '../../base/log.ts';
import type { EndpointSpec, KeptEndpoints } from '../../networks/interface.ts';
import { optionFields } from '../../networks/options.ts';
import { Journal } from '../../store/journal.ts';

export const DOCKER_FILE = 'docker.jsonl';

const poolSchema = z.object({
  id: z.string(),
  cidr: z.string(),
  family: z.union([z.literal(4), z.literal(6)]),
  /** Global: swarm's manager allocates the addresses, on whichever host the container runs. */
  space: z.enum(['local', 'global']),
  /** Chosen by the user; otherwise proposed by us. */
  isGiven: z.boolean(),
  /** The pool's overlayd network, from `--ipam-opt name=`. */
  name: z.string().optional(),
  /** The Docker network, set by CreateNetwork; absent for networks of other drivers. */
  network: z.string().optional(),
  sinceMs: z.number(),
});
export type PoolRecord = z.infer<typeof poolSchema>;

const addressSchema = z.object({
  pool: z.string(),
  ip: z.string(),
  use: z.enum(['gateway', 'reserved', 'endpoint']),
  /** Requested by the user; otherwise allocated by us. */
  isGiven: z.boolean(),
  /** Id of the overlayd network in which it was claimed; absent if it was not claimed. */
  claimedIn: z.string().optional(),
  sinceMs: z.number(),
});
export type AddressRecord = z.infer<typeof addressSchema>;

const planSchema = z.object({
  cidr: z.string(),
  gateway: z.string().optional(),
  /** Chosen by the user; otherwise proposed by us. */
  isGiven: z.boolean(),
  isGatewayGiven: z.boolean(),
  /** Addresses come from our own IPAM driver. */
  isOurs: z.boolean(),
});
export type AddressPlan = z.infer<typeof planSchema>;

const networkSchema = z.object({
  id: z.string(),
  /** Docker's name, once known. */
  name: z.string().optional(),
  options: z.object({
    name: z.string().optional(),
    vni: z.number().optional(),
    mtu: z.number().optional(),
    encrypted: z.boolean().optional(),
    ...optionFields,
  }),
  internal: z.boolean(),
  /** A label in Docker says that it is routed; known with its name. */
  hasRoutedLabel: z.boolean().optional(),
  plan4: planSchema.optional(),
  plan6: planSchema.optional(),
  /** The overlayd network with its last known settings, which suffice to create it again. */
  overlay: z
    .object({
      id: z.string(),
      name: z.string(),
      vni: z.number(),
      subnet: z.string().optional(),
      subnet6: z.string().optional(),
      gateway: z.string().optional(),
      gateway6: z.string().optional(),
      mtu: z.number(),
      encrypted: z.boolean(),
      internal: z.boolean(),
      /** Its gateways that no user requested (idle-gateway.ts). */
      idleGateway: z.string().optional(),
      ...optionFields,
    })
    .optional(),
  sinceMs: z.number(),
});
export type NetworkRecord = z.infer<typeof networkSchema>;

const publishedPortSchema = z.object({
  protocol: z.enum(['tcp', 'udp', 'sctp']),
  /** Absent: on all addresses of the host. */
  hostIp: z.string().optional(),
  hostPort: z.number(),
  /** Of the container. */
  port: z.number(),
});
export type PublishedPort = z.infer<typeof publishedPortSchema>;

const endpointSchema = z.object({
  id: z.string(),
  /** Docker's network. */
  network: z.string(),
  /** Id of the overlayd network. */
  overlay: z.string(),
  ifName: z.string(),
  /** Of its name in the container; absent: eth. */
  prefix: z.string().optional(),
  mac: z.string(),
  ips: z.array(z.string()),
  /** Addresses that another IPAM driver chose and we claimed. */
  claimed: z.array(z.string()),
  /** Addresses that the container added itself. */
  floating: z.array(z.string()).optional(),
  /** Network namespace of the container, while it is connected. */
  sandbox: z.string().optional(),
  /**
   * The container has left. Docker moves the interface back to the host and then deletes it. If overlayd starts in
   * between, it must not create a TAP of that name on the host: Docker could not move its interface back, which would
   * then stay in the container.
   */
  isLeft: z.boolean().optional(),
  /** VNI of the network whose services the container has a route to. */
  servicesVni: z.number().optional(),
  /** Ports that the container wants published (`-p`), as text for people. */
  wantedPorts: z.string().optional(),
  /** Ports of this host that lead to it. */
  published: z.array(publishedPortSchema).optional(),
  /** Its ports are open for this address family only, because another network provides the container's other gateway. */
  publishedFamily: z.union([z.literal(4), z.literal(6)]).optional(),
  sinceMs: z.number(),
});
export type EndpointRecord = z.infer<typeof endpointSchema>;

export function specOf(endpoint: EndpointRecord): EndpointSpec {
  const { id, overlay: network, ifName, mac, ips, floating, sandbox: netns } = endpoint;
  return {
    id,
    network,
    ifName,
    mac,
    ips,
    ...(floating && { floating }),
    ...(netns !== undefined && { netns }),
  };
}

const addressKey = (pool: string, ip: string): string => `${pool} ${ip}`;

export class DriverStore implements KeptEndpoints {
  readonly pools = new Map<string, PoolRecord>();
  readonly networks = new Map<string, NetworkRecord>();
  readonly endpoints = new Map<string, EndpointRecord>();
  /** By pool, then by address. */
  readonly #addresses = new Map<string, Map<string, AddressRecord>>();
  /** Endpoints and pools (by ID) and addresses (by key) of an earlier run. */
  readonly #inherited = new Set<string>();
  readonly #journal: Journal;

  /** Throws OverlaydError. */
  constructor(path: string, log: Log) {
    this.#journal = new Journal(path);
    let unread = 0;
    for (const [kind, key, value] of this.#journal.entries()) if (!this.#take(kind, key, value)) unread++;
    if (unread > 0) log.warn({ path, rows: unread }, 'ignoring invalid stored records of Docker objects');
  }

  putPool(pool: PoolRecord): void {
    this.#journal.put('pool', pool.id, pool);
    this.#inherited.delete(pool.id);
    this.pools.set(pool.id, pool);
  }

  /** With its addresses. */
  deletePool(id: string): void {
    for (const { ip } of this.addresses(id)) this.deleteAddress(id, ip);
    this.#journal.delete('pool', id);
    this.#inherited.delete(id);
    this.pools.delete(id);
  }

  putAddress(address: AddressRecord): void {
    const key = addressKey(address.pool, address.ip);
    this.#journal.put('address', key, address);
    this.#inherited.delete(key);
    this.#setAddress(address);
  }

  deleteAddress(pool: string, ip: string): void {
    this.#journal.delete('address', addressKey(pool, ip));
    this.#inherited.delete(addressKey(pool, ip));
    const ofPool = this.#addresses.get(pool);
    ofPool?.delete(ip);
    if (ofPool?.size === 0) this.#addresses.delete(pool);
  }

  address(pool: string, ip: string): AddressRecord | undefined {
    return this.#addresses.get(pool)?.get(ip);
  }

  /** Whether an earlier run allocated this address or pool, or created this endpoint. */
  isInherited(what: AddressRecord | EndpointRecord | PoolRecord): boolean {
    return this.#inherited.has('pool' in what ? addressKey(what.pool, what.ip) : what.id);
  }

  addresses(pool: string): AddressRecord[] {
    return [...(this.#addresses.get(pool)?.values() ?? [])];
  }

  /** Pools bound to that Docker network. */
  poolsOf(network: string): PoolRecord[] {
    return [...this.pools.values()].filter((pool) => pool.network === network);
  }

  putNetwork(network: NetworkRecord): void {
    this.#journal.put('network', network.id, network);
    this.networks.set(network.id, network);
  }

  deleteNetwork(id: string): void {
    this.#journal.delete('network', id);
    this.networks.delete(id);
  }

  putEndpoint(endpoint: EndpointRecord): void {
    this.#journal.put('endpoint', endpoint.id, endpoint);
    this.endpoints.set(endpoint.id, endpoint);
  }

  specs(): EndpointSpec[] {
    return Array.from(this.endpoints.values(), specOf);
  }

  setFloating(id: string, floating: readonly string[]): void {
    const endpoint = this.endpoints.get(id);
    if (endpoint !== undefined) this.putEndpoint({ ...endpoint, floating: [...floating] });
  }

  deleteEndpoint(id: string): void {
    const endpoint = this.endpoints.get(id);
    this.#journal.delete('endpoint', id);
    this.endpoints.delete(id);
    this.#inherited.delete(id);
    // Its addresses are being released, so a restart must not restore them.
    if (endpoint === undefined) return;
    for (const pool of this.poolsOf(endpoint.network)) {
      for (const ip of endpoint.ips) this.#inherited.delete(addressKey(pool.id, ip));
    }
  }

  /** Claimed addresses with their overlayd networks. */
  *claimed(): Generator<{ readonly network: string; readonly ip: string }> {
    for (const ofPool of this.#addresses.values()) {
      for (const { ip, claimedIn } of ofPool.values())
        if (claimedIn !== undefined) yield { network: claimedIn, ip };
    }
    for (const { overlay, claimed } of this.endpoints.values()) {
      for (const ip of claimed) yield { network: overlay, ip };
    }
  }

  close(): void {
    this.#journal.close();
  }

  #setAddress(address: AddressRecord): void {
    const ofPool = this.#addresses.get(address.pool) ?? new Map<string, AddressRecord>();
    this.#addresses.set(address.pool, ofPool.set(address.ip, address));
  }

  #take(kind: string, key: string, value: unknown): boolean {
    switch (kind) {
      case 'pool':
        return keep(poolSchema, value, (pool) => {
          this.#inherited.add(key);
          this.pools.set(key, pool);
        });
      case 'address':
        return keep(addressSchema, value, (address) => {
          this.#inherited.add(key);
          this.#setAddress(address);
        });
      case 'network':
        return keep(networkSchema, value, (network) => this.networks.set(key, network));
      case 'endpoint':
        return keep(endpointSchema, value, (endpoint) => {
          this.#inherited.add(key);
          this.endpoints.set(key, endpoint);
        });
      default:
        return false;
    }
  }
}

function keep<T>(schema: z.ZodType<T>, value: unknown, store: (value: T) => void): boolean {
  const read = schema.safeParse(value);
  if (read.success) store(read.data);
  return read.success;
}

/** Throws OverlaydError. */
export function openDriverStore(stateDir: string, log: Log): DriverStore {
  const store = new DriverStore(join(stateDir, DOCKER_FILE), log);
  // Earlier versions had a copy of each endpoint there.
  rmSync(join(stateDir, 'endpoints'), { recursive: true, force: true });
  return store;
}

/**
 * Keeps Docker's networks in the file, and removes the containers with their addresses, which belong to another host.
 * Throws OverlaydError.
 */
export function forgetContainers(path: string, log: Log): void {
  if (!existsSync(path)) return;
  const store = new DriverStore(path, log);
  for (const id of store.endpoints.keys()) store.deleteEndpoint(id);
  for (const pool of store.pools.keys()) {
    for (const address of store.addresses(pool)) {
      const { claimedIn, ...unclaimed } = address;
      if (address.use === 'endpoint') store.deleteAddress(pool, address.ip);
      else if (claimedIn !== undefined) store.putAddress(unclaimed);
    }
  }
  store.close();
}
