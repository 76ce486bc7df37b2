/**
 * Keeps one pool for each subnet of each known network, and feeds it with the cluster's records. A pool is
 * removed with its network or subnet, and when this host may no longer use the network.
 */
import { toHex } from '../../../proto/bytes.ts';
import type { StateChange } from '../../../proto/state/interface.ts';
import { update } from '../../../proto/maps.ts';
import { TABLE } from '../../../proto/state/interface.ts';
import { poolOfKey } from '../../../proto/ipam/records.ts';
import { parseSubnet } from '../../../proto/prefix.ts';
import type { Family } from '../../../proto/prefix.ts';
import { OverlaydError } from '../../platform/base/errors.ts';
import type { Watchable } from '../../platform/base/signal.ts';
import { setting } from '../../platform/base/setting.ts';
import { checkGranted } from '../../cluster/identity/worker-refusal.ts';
import type { NetworkDefinition } from '../networks/interface.ts';
import { networkNotFound } from '../networks/not-found.ts';
import type { PoolMembership } from './members.ts';
import type { PoolDeps, PoolNetwork } from './network-pool.ts';
import { NetworkPool } from './network-pool.ts';
import { sharedPartOf } from './pod-cidrs.ts';

export interface PoolSetOptions extends PoolDeps {
  readonly networks: {
    list(): readonly NetworkDefinition[];
    find(nameOrId: string): NetworkDefinition | undefined;
    /** Whether the network was removed permanently. */
    isGone(id: string): boolean;
    /**
     * Whether the change being signalled is that this host has created the network, or has chosen a new
     * subnet.
     */
    isNew?(id: string): boolean;
    readonly changed: Watchable;
  };
  readonly isConfigured: (network: NetworkDefinition) => boolean;
  /** Names of live hosts, this one included. */
  readonly alive: () => Iterable<string>;
  readonly isSettled: () => boolean;
  readonly membership: Pick<PoolMembership, 'keys' | 'of' | 'recall'>;
}

type PoolTable = typeof TABLE.range | typeof TABLE.rangeReplica;
/** Record keys with their table, by pool key. The keys of the two tables differ in length. */
type RecordKeys = ReadonlyMap<string, ReadonlyMap<string, PoolTable>>;

/** Length in hex digits of the pool key that each record key begins with. */
const POOL_KEY_CHARS = 34;
const NO_VALUE = new Uint8Array(0);

export class PoolSet {
  readonly #options: PoolSetOptions;
  readonly #pools = new Map<string, NetworkPool>();
  readonly #byPool = new Map<string, NetworkPool>();
  /** Pools whose file cannot be read, with the error. */
  readonly #broken = new Map<string, { readonly network: PoolNetwork; readonly error: unknown }>();
  /** The pools of the networks that this host may not use. */
  #denied = new Map<string, PoolNetwork>();
  /** The values that the pools have received, by record key and author, to detect changes and withdrawals. */
  readonly #authors = new Map<string, Map<string, Uint8Array>>();
  #memberKeys: ReadonlyMap<string, string> | undefined;
  #opened = 0;

  constructor(options: PoolSetOptions) {
    this.#options = options;
  }

  [Symbol.iterator](): Iterator<NetworkPool> {
    return this.#pools.values();
  }

  // Input

  handleChanges(changes: readonly StateChange[]): void {
    for (const { scope, table, keyHex, owners } of changes) {
      if (scope === 0 && (table === TABLE.range || table === TABLE.rangeReplica))
        this.#learn(table, keyHex, owners);
    }
  }

  #learn(table: PoolTable, keyHex: string, owners?: ReadonlySet<string>): void {
    const pool = this.#byPool.get(keyHex.slice(0, POOL_KEY_CHARS));
    if (pool === undefined) return;
    const id = `${table} ${keyHex}`;
    const known = this.#authors.getOrInsertComputed(id, () => new Map<string, Uint8Array>());
    const claims = this.#options.state.claims(0, table, keyHex, owners);
    const values = new Map(claims.map(({ owner, value }) => [owner, value]));
    for (const owner of [...values.keys(), ...(owners ?? known.keys())])
      if (update(known, owner, values.get(owner))) pool.learn(table, owner, keyHex, values.get(owner));
    if (known.size === 0) this.#authors.delete(id);
  }

  /** Tells the pools the members, and returns whether these have changed. Call it before any other input. */
  updateMembers(now: number): boolean {
    const keys = this.#options.membership.keys(now);
    if (keys === this.#memberKeys) return false;
    this.#memberKeys = keys;
    for (const pool of this) this.#setMembers(pool);
    const outdated: [PoolTable, string][] = [];
    for (const [id, authors] of this.#authors) {
      const [table, keyHex = ''] = id.split(' ');
      const { peers } = this.#byPool.get(keyHex.slice(0, POOL_KEY_CHARS))!.pool.view;
      // The pool may have ignored or forgotten the records of a host that is a member now.
      const missing = [...authors.keys()].filter(
        (owner) => !peers.has(owner) && owner !== this.#options.self,
      );
      for (const owner of missing) authors.set(owner, NO_VALUE);
      if (missing.length > 0) outdated.push([Number(table) as PoolTable, keyHex]);
    }
    for (const [table, keyHex] of outdated) this.#learn(table, keyHex);
    return true;
  }

  #setMembers({ pool, network }: NetworkPool): void {
    pool.setMembers(this.#options.membership.of(network.name));
  }

  /** Number of pools opened so far. */
  get opened(): number {
    return this.#opened;
  }

  /** Opens and removes pools to match the networks. */
  sync(now: number): void {
    this.updateMembers(now);
    const keys = this.#keysLazily();
    const { self, state } = this.#options;
    const wanted = new Set<string>();
    const denied = new Map<string, PoolNetwork>();
    for (const network of this.#options.networks.list()) {
      for (const next of this.#poolNetworksOf(network)) {
        const key = NetworkPool.keyOf(network.id, parseSubnet(next.subnet)!.family);
        if (!state.rights.mayUseNetwork(self, network.name)) {
          denied.set(key, next);
          if (!this.#denied.has(key)) this.#giveUp(now, key, next);
          continue;
        }
        wanted.add(key);
        const known = this.#pools.get(key);
        if (known !== undefined && JSON.stringify(known.network) === JSON.stringify(next)) continue;
        const wasBroken = this.#broken.has(key);
        if (known !== undefined) this.#drop(now, key, known);
        this.#open(now, key, next, keys);
        if (
          this.#options.networks.isNew?.(network.id) === true &&
          known?.network.subnet !== next.subnet &&
          !wasBroken
        )
          this.#pools.get(key)?.createNew(now, known?.pool.view.lineage);
      }
    }
    for (const [key, pool] of this.#pools) {
      if (wanted.has(key)) continue;
      this.#pools.delete(key);
      // The ID of a network that has merged into another one leads to that network.
      this.find(pool.network.id, pool.family)?.pool.mergeFrom(pool.pool);
      this.#drop(now, key, pool);
    }
    for (const key of this.#broken.keys()) if (!wanted.has(key)) this.#broken.delete(key);
    this.#denied = denied;
  }

  /** The other hosts free this host's ranges, so a later grant must not find them in the file. */
  #giveUp(now: number, key: string, network: PoolNetwork): void {
    const pool = this.#pools.get(key);
    if (pool !== undefined) return this.#drop(now, key, pool, 'ranges');
    try {
      new NetworkPool(now, network, this.#options).remove(now, 'ranges');
    } catch (err) {
      this.#options.log.warn({ err }, 'the file with the address ranges of a network could not be read');
    }
  }

  /** Starts a pool again without this host's ranges and its file. */
  reset(now: number, id: string, family: Family): void {
    const key = NetworkPool.keyOf(id, family);
    const pool = this.#pools.get(key);
    if (pool === undefined) return;
    this.#drop(now, key, pool, 'ranges');
    this.#open(now, key, pool.network, this.#keysLazily());
  }

  /** Reopens pools whose files could not be read. Call regularly. */
  retry(now: number): void {
    const keys = this.#keysLazily();
    for (const [key, { network }] of this.#broken) this.#open(now, key, network, keys);
  }

  #poolNetworksOf(network: NetworkDefinition): PoolNetwork[] {
    const { isConfigured, self } = this.#options;
    const { id, name, vni } = network;
    const isInFile = isConfigured(network);
    const isSoleCreator = network.createdBy === self && !isInFile;
    const mayCreate = isSoleCreator || isInFile;
    return [
      { subnet: network.subnet, gateway: network.gateway },
      { subnet: network.subnet6, gateway: network.gateway6 },
    ].flatMap(({ subnet, gateway }) =>
      subnet === undefined || parseSubnet(subnet) === undefined
        ? []
        : [
            {
              id,
              name,
              vni,
              subnet,
              shared: sharedPartOf(network.labels, subnet),
              gateway,
              mayCreate,
              isSoleCreator,
            },
          ],
    );
  }

  #open(now: number, key: string, network: PoolNetwork, keys: () => RecordKeys): void {
    try {
      const pool = new NetworkPool(now, network, this.#options);
      this.#options.membership.recall(pool.savedPins);
      this.updateMembers(now);
      this.#broken.delete(key);
      this.#pools.set(key, pool);
      this.#opened++;
      this.#feed(now, pool, keys());
    } catch (err) {
      const isNews = !this.#broken.has(key);
      this.#broken.set(key, { network, error: err });
      if (isNews)
        this.#options.log.error(
          { err, network: network.name },
          'the address ranges of this network cannot be saved, so none is allocated; retrying every ten seconds',
        );
    }
  }

  /**
   * Collects the existing records of all pools when the first pool is opened, because many may open at once.
   */
  #keysLazily(): () => RecordKeys {
    let all: Map<string, Map<string, PoolTable>> | undefined;
    return () => {
      if (all !== undefined) return all;
      all = new Map();
      for (const table of [TABLE.range, TABLE.rangeReplica] as const) {
        for (const { key } of this.#options.state.records(0, table)) {
          const of = poolOfKey(key);
          if (of === undefined) continue;
          const poolHex = toHex(of);
          const keys = all.get(poolHex) ?? new Map<string, PoolTable>();
          all.set(poolHex, keys.set(toHex(key), table));
        }
      }
      return all;
    };
  }

  /** Passes existing records to a new pool. */
  #feed(now: number, pool: NetworkPool, keys: RecordKeys): void {
    const poolHex = toHex(pool.pool.options.pool);
    this.#byPool.set(poolHex, pool);
    const { alive, isSettled } = this.#options;
    this.#setMembers(pool);
    for (const [keyHex, table] of keys.get(poolHex) ?? []) this.#learn(table, keyHex);
    pool.pool.setAlive(new Set(alive()));
    pool.pool.setSettled(now, isSettled());
  }

  /** The file is kept if it has content and the network may return, for example after a conflict. */
  #drop(now: number, key: string, pool: NetworkPool, ended?: 'ranges'): void {
    const poolHex = toHex(pool.pool.options.pool);
    this.#pools.delete(key);
    this.#byPool.delete(poolHex);
    for (const id of this.#authors.keys()) {
      const [, keyHex = ''] = id.split(' ');
      if (keyHex.startsWith(poolHex)) this.#authors.delete(id);
    }
    pool.remove(now, ended ?? (this.#options.networks.isGone(pool.network.id) ? 'network' : undefined));
  }

  // Look-up

  /** By the pool key in messages. */
  byKey(key: Uint8Array): NetworkPool | undefined {
    return this.#byPool.get(toHex(key));
  }

  find(nameOrId: string, family: Family): NetworkPool | undefined {
    const id = this.#options.networks.find(nameOrId)?.id ?? nameOrId;
    return this.#pools.get(NetworkPool.keyOf(id, family));
  }

  /** Throws OverlaydError. */
  get(nameOrId: string, family: Family): NetworkPool {
    const network = this.network(nameOrId);
    checkGranted(this.#options, network.name);
    const key = NetworkPool.keyOf(network.id, family);
    const pool = this.#pools.get(key);
    if (pool !== undefined) return pool;
    const broken = this.#broken.get(key);
    if (broken !== undefined) throw broken.error;
    throw new OverlaydError(
      'OVL_NETWORK_WITHOUT_SUBNET',
      `network "${network.name}" has no IPv${family} subnet`,
      {
        hint: `Create the network with one, as in "overlayd networks create NAME --subnet CIDR", or add it to ${setting('networks')}.`,
      },
    );
  }

  /** The pools of a network. Throws OverlaydError. */
  of(nameOrId: string): NetworkPool[] {
    const { id } = this.network(nameOrId);
    return [...this].filter(({ network }) => network.id === id);
  }

  /** Like `of`. For a network that this host may not use, the pools only show the records of other hosts. */
  toShow(now: number, nameOrId: string): NetworkPool[] {
    const { id } = this.network(nameOrId);
    const denied = [...this.#denied.values()].filter((network) => network.id === id);
    const copies = denied.map((network) => new NetworkPool(now, network, this.#options));
    for (const copy of copies) {
      this.#setMembers(copy);
      const keyHex = toHex(copy.pool.options.pool);
      for (const { owner, value } of this.#options.state.claims(0, TABLE.range, keyHex))
        copy.learn(TABLE.range, owner, keyHex, value);
    }
    return [...this.of(id), ...copies];
  }

  /** Throws OverlaydError. */
  network(nameOrId: string): NetworkDefinition {
    const { networks } = this.#options;
    const network = networks.find(nameOrId);
    if (network !== undefined) return network;
    const names = networks.list().map(({ name }) => name);
    throw networkNotFound(nameOrId, names);
  }
}
