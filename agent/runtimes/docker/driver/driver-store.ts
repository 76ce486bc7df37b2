/**
 * Stores the pools, addresses and networks that Docker on this host got from overlayd, before Docker gets the
 * response. Docker tells a driver about each object only once, not even again after its own restart, so all
 * of them are kept. Records are immutable: a change replaces the whole record. They share a journal with the
 * endpoints (agent/overlay/endpoints).
 */
import { existsSync } from 'node:fs';
import { dirname, join } from 'node:path';
import { z } from 'zod';
import type { Log } from '../../../platform/base/log.ts';
import { Signal } from '../../../platform/base/signal.ts';
import type { RuntimeUse } from '../../../overlay/gateway/networks.ts';
import { DOCKER_FILE, EndpointJournal } from '../../../overlay/endpoints/endpoint-journal.ts';
import { optionFields } from '../../../overlay/networks/options.ts';
import type { Journal } from '../../../platform/store/journal.ts';
import { writerOf } from '../../../platform/store/state-writer.ts';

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
  /** Docker's API has not shown the network yet, so the options among its labels are unknown. */
  awaitsLabels: z.boolean().optional(),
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
      /** Without this, the policy mode `off` is only the default. */
      hasPolicyMode: z.boolean().optional(),
      ...optionFields,
    })
    .optional(),
  sinceMs: z.number(),
});
export type NetworkRecord = z.infer<typeof networkSchema>;

/** The driver's rows in the journal of the endpoints. */
const KINDS = new Set(['pool', 'address', 'network']);

const addressKey = (pool: string, ip: string): string => `${pool} ${ip}`;

export class DriverStore {
  readonly pools = new Map<string, PoolRecord>();
  readonly networks = new Map<string, NetworkRecord>();
  /** By pool, then by address. */
  readonly #addresses = new Map<string, Map<string, AddressRecord>>();
  /** Pools (by ID) and addresses (by key) of an earlier run. */
  readonly #inherited = new Set<string>();
  readonly #journal: Journal;
  readonly #stateDir: string;
  readonly networksChanged = new Signal();

  constructor({ journal, invalidCount, path }: EndpointJournal, log: Log) {
    this.#journal = journal;
    this.#stateDir = dirname(path);
    let unread = invalidCount;
    for (const [kind, key, value] of journal.entries())
      if (KINDS.has(kind) && !this.#take(kind, key, value)) unread++;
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

  /** Whether an earlier run allocated this address or pool. */
  isInherited(what: AddressRecord | PoolRecord): boolean {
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
    this.networksChanged.emit();
  }

  /** For a change that another host has caused, and that the next run would learn again. */
  putNetworkLater(network: NetworkRecord): void {
    this.#journal.putLater('network', network.id, network);
    this.networks.set(network.id, network);
    this.networksChanged.emit();
  }

  /** Resolves when all background writes to the state directory so far have ended. */
  drained(): Promise<void> {
    return writerOf(this.#stateDir).drained();
  }

  deleteNetwork(id: string): void {
    this.#journal.delete('network', id);
    this.networks.delete(id);
    this.networksChanged.emit();
  }

  /** The gateway settings of Docker's networks for the overlay network with this ID. */
  useOf(id: string): RuntimeUse {
    const records = [...this.networks.values()].filter(({ overlay }) => overlay?.id === id);
    const linked = records.filter(({ options }) => options.hostGateway !== false);
    return {
      isOptedOut: records.length > 0 && linked.length === 0,
      isInternal: linked.length > 0 && linked.every(({ internal }) => internal),
      isGatewayGiven: records.some(({ plan4, plan6 }) => [plan4, plan6].some((plan) => plan?.isGatewayGiven)),
    };
  }

  /**
   * Docker is about to release these addresses of a Docker network, so they are not left over from an earlier
   * run.
   */
  expectRelease(network: string, ips: readonly string[]): void {
    for (const pool of this.poolsOf(network)) {
      for (const ip of ips) this.#inherited.delete(addressKey(pool.id, ip));
    }
  }

  /** Claimed addresses with their overlayd networks. */
  *claimed(): Generator<{ readonly network: string; readonly ip: string }> {
    for (const ofPool of this.#addresses.values()) {
      for (const { ip, claimedIn } of ofPool.values())
        if (claimedIn !== undefined) yield { network: claimedIn, ip };
    }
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

/**
 * Keeps Docker's networks in the file, and removes the containers with their addresses, which belong to
 * another host. Throws OverlaydError.
 */
export function forgetContainers(stateDir: string, log: Log): void {
  if (!existsSync(join(stateDir, DOCKER_FILE))) return;
  const journal = new EndpointJournal(stateDir);
  const store = new DriverStore(journal, log);
  for (const [kind, key] of journal.journal.entries())
    if (!KINDS.has(kind)) journal.journal.delete(kind, key);
  for (const pool of store.pools.keys()) {
    for (const address of store.addresses(pool)) {
      const { claimedIn, ...unclaimed } = address;
      if (address.use === 'endpoint') store.deleteAddress(pool, address.ip);
      else if (claimedIn !== undefined) store.putAddress(unclaimed);
    }
  }
  journal.close();
}
