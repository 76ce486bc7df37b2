/**
 * Remembers which addresses each local container has received for which DNS names, while one of its networks
 * has a mode. The sets of `dns:` rules follow from these lookups, and so do the names in the flow log. A new
 * rule therefore covers earlier lookups. Containers share none, because their DNS servers can differ.
 */
import { isInAny } from '../../../proto/policy/classes.ts';
import { isWildcard } from '../../../proto/policy/dns-rules.ts';
import { LOOKUPS_MAX, LookupTable, countsFor, lookupOf } from '../../../proto/policy/lookup-table.ts';
import type { Lookup } from '../../../proto/policy/lookup-table.ts';
import type { AddressRecord } from '../../../proto/names/message.ts';
import { hasFreeSlot, limitFinding } from '../../platform/base/findings/limits.ts';
import type { LimitCounter } from '../../platform/base/findings/limits.ts';
import type { Policy } from '../../datapath/dataplane/policy.ts';
import { nameOf } from '../endpoints/endpoint.ts';
import type { Hosts } from './hosts.ts';
import type { ContainerLookups, PolicedEndpoint } from './interface.ts';
import type { LookupJournal } from './lookup-journal.ts';
import type { PolicyNetworks } from './networks.ts';
import type { Sets } from './sets.ts';

export interface LookupsOptions {
  readonly endpoints: () => readonly PolicedEndpoint[];
  readonly networks: Pick<PolicyNetworks, 'find'>;
  readonly hosts: Pick<Hosts, 'addresses' | 'lans'>;
  readonly sets: Pick<Sets, 'add' | 'renew'>;
  readonly dataplane: Pick<Policy, 'remoteAddresses'>;
  readonly journal: Pick<LookupJournal, 'read' | 'add' | 'delete'>;
  readonly now: () => number;
}

/** The most lookups of all containers, so that their addresses leave room for those of containers. */
export const HOST_LOOKUPS_MAX = 65_536;
/** Making room reads all connections, so a container waits this long after an attempt that freed little. */
const RETRY_MS = 1_000;
const LITTLE = LOOKUPS_MAX / 8;

export class Lookups implements ContainerLookups {
  /** Counts the responses that were withheld for lack of room. */
  readonly failures: LimitCounter = {
    count: () => this.#failures.count,
    finding: () =>
      limitFinding(
        `DNS queries of container "${this.#failures.container}" fail, because its connections use all addresses for which its dns: rules have room`,
        `Allow a prefix or "internet" instead. A container has room for ${LOOKUPS_MAX} addresses, and a host for ${HOST_LOOKUPS_MAX}.`,
      ),
  };
  readonly #options: LookupsOptions;
  /** By `containerOf`. */
  readonly #tables = new Map<string, LookupTable>();
  /** By endpoint ID. The last verdicts of a container are named after it has left its namespace. */
  readonly #lastTables = new Map<string, LookupTable>();
  readonly #retries = new WeakMap<LookupTable, { readonly atMs: number; readonly isNamed: boolean }>();
  readonly #failures = { count: 0, container: '' };

  constructor(options: LookupsOptions) {
    this.#options = options;
    for (const [container, lookup] of options.journal.read())
      this.#tableOf(container).put(lookup, options.now());
  }

  learn(
    endpoints: readonly [PolicedEndpoint, ...PolicedEndpoint[]],
    name: string,
    records: readonly AddressRecord[],
  ): number | undefined {
    const { sets, journal, now } = this.#options;
    const container = containerOf(endpoints[0]);
    const table = this.#tableOf(container);
    table.setPatterns(patternsOf(endpoints));
    for (const { endpoint } of endpoints) this.#lastTables.set(endpoint.id, table);
    const lookups = new Map<string, Lookup>();
    for (const { ip, ttlSeconds } of records) {
      const lookup = lookupOf(name, ip, ttlSeconds);
      if (lookup !== undefined) lookups.set(ip, lookup);
    }
    const missing = (): Lookup[] => [...lookups.values()].filter((lookup) => !table.has(lookup));
    // Known addresses are renewed first, so that making room does not remove them.
    for (const lookup of lookups.values()) if (table.has(lookup)) table.put(lookup, now());
    let added = missing();
    if (!this.#hasRoom(table, added)) {
      this.#makeRoom(table, added);
      added = missing();
      if (!this.#hasRoom(table, added)) {
        if (added.every((lookup) => table.setCount(lookup) === 0)) return 0;
        this.#failures.count++;
        this.#failures.container = nameOf(endpoints[0].endpoint);
        return undefined;
      }
    }
    for (const lookup of added) {
      table.put(lookup, now());
      journal.add(container, lookup);
    }
    for (const each of endpoints)
      for (const [pattern, key] of each.dns?.sets ?? []) sets.add(key, this.#allowed(each, pattern, added));
    return added.length;
  }

  /** The addresses that a rule with this pattern allows the endpoint. */
  members(endpoint: PolicedEndpoint, pattern: string): string[] {
    return this.#allowed(endpoint, pattern, this.of(endpoint));
  }

  of(endpoint: PolicedEndpoint): Lookup[] {
    return [...(this.#tables.get(containerOf(endpoint))?.values() ?? [])];
  }

  namesOf(endpoint: PolicedEndpoint, ip: string): string[] {
    const { id, netns } = endpoint.endpoint;
    const last = netns === undefined ? this.#lastTables.get(id) : undefined;
    return (last ?? this.#tables.get(containerOf(endpoint)))?.namesOf(ip) ?? [];
  }

  /** Removes the expired lookups, and those of containers that are gone. Call it once a minute. */
  sweep(): void {
    const kept = new Set(this.#tables.values());
    for (const [id, table] of this.#lastTables) if (!kept.has(table)) this.#lastTables.delete(id);
    if (this.#tables.size === 0) return;
    const nowMs = this.#options.now();
    const containers = this.#containers();
    const due = containers.filter(({ table }) => table.hasExpired(nowMs));
    const inUse = this.#addressesInUse(due);
    for (const each of due)
      if (inUse !== undefined) this.#forget(each, each.table.expire(nowMs, inUse(each)));
  }

  #allowed({ network }: PolicedEndpoint, pattern: string, lookups: readonly Lookup[]): string[] {
    const { networks, hosts } = this.#options;
    const matching = lookups.filter((lookup) => countsFor(pattern, lookup));
    if (matching.length === 0) return [];
    const subnets = networks.find(network.id)?.reached.flatMap((each) => each.subnets) ?? [];
    const isNearby = (ip: string): boolean => hosts.addresses.has(ip) || isInAny(hosts.lans, ip);
    return matching.flatMap(({ ip }) =>
      isInAny(subnets, ip) || (isWildcard(pattern) && isNearby(ip)) ? [] : ip,
    );
  }

  #tableOf(container: string): LookupTable {
    return this.#tables.getOrInsertComputed(container, () => new LookupTable());
  }

  #size(): number {
    let all = 0;
    for (const { size } of this.#tables.values()) all += size;
    return all;
  }

  #hasRoom(table: LookupTable, lookups: readonly Lookup[]): boolean {
    if (lookups.length === 0) return true;
    const needed = table.slotsNeededBy(lookups);
    const all = this.#size() + needed - 1;
    return table.size + needed <= LOOKUPS_MAX && hasFreeSlot(table.size, all, HOST_LOOKUPS_MAX);
  }

  /**
   * Frees a quarter of a table. If the host is full, the largest table pays first, and none that is smaller
   * than `own`. Lookups that no rule names displace only their like.
   */
  #makeRoom(own: LookupTable, lookups: readonly Lookup[]): void {
    const [nowMs, sizeBefore] = [this.#options.now(), this.#size()];
    const isNamed = lookups.some((lookup) => own.setCount(lookup) > 0);
    const retry = this.#retries.get(own);
    if (retry !== undefined && nowMs < retry.atMs && (retry.isNamed || !isNamed)) return;
    const isOwnFull = own.size + own.slotsNeededBy(lookups) > LOOKUPS_MAX;
    const payers = this.#containers()
      .filter(({ table }) => table === own || (!isOwnFull && table.size > own.size))
      .sort((a, b) => b.table.size - a.table.size);
    const inUse = this.#addressesInUse(payers);
    for (const each of payers) {
      if (inUse === undefined || this.#hasRoom(own, lookups)) break;
      const { table } = each;
      this.#forget(each, table.trim(Math.min(table.size, LOOKUPS_MAX) * 0.75, inUse(each), isNamed));
    }
    if (sizeBefore - this.#size() < LITTLE) this.#retries.set(own, { atMs: nowMs + RETRY_MS, isNamed });
  }

  /** The containers that have lookups. The tables of those that are gone are removed. */
  #containers(): Container[] {
    const all = new Map<string, PolicedEndpoint[]>();
    for (const each of this.#options.endpoints())
      all.getOrInsertComputed(containerOf(each), () => []).push(each);
    return [...this.#tables].flatMap(([key, table]) => {
      const container = { key, table, endpoints: all.get(key) ?? [] };
      table.setPatterns(patternsOf(container.endpoints));
      if (container.endpoints.length > 0) return container;
      this.#tables.delete(key);
      this.#forget(container, [...table.values()]);
      return [];
    });
  }

  /** Returns undefined while the data path cannot tell which addresses are in use. */
  #addressesInUse(containers: readonly Container[]): ((container: Container) => Set<string>) | undefined {
    const portsOf = ({ endpoints }: Container): number[] => endpoints.map(({ port }) => port);
    const byPort = this.#options.dataplane.remoteAddresses(containers.flatMap(portsOf));
    return byPort && ((container) => new Set(portsOf(container).flatMap((port) => byPort.get(port) ?? [])));
  }

  #forget({ key, endpoints }: Container, lookups: readonly Lookup[]): void {
    const { journal, sets } = this.#options;
    for (const lookup of lookups) journal.delete(key, lookup);
    if (lookups.length > 0) sets.renew(endpoints.flatMap(({ dns }) => [...(dns?.sets.values() ?? [])]));
  }
}

interface Container {
  readonly key: string;
  readonly table: LookupTable;
  readonly endpoints: readonly PolicedEndpoint[];
}

/** A container keeps its lookups when it joins another network, which may then carry its connections. */
export function containerOf({ endpoint: { id, netns, netnsIdentity = '' } }: PolicedEndpoint): string {
  return netns === undefined ? id : `${netns} ${netnsIdentity}`;
}

function patternsOf(endpoints: readonly PolicedEndpoint[]): string[] {
  return endpoints.flatMap(({ dns }) => [...(dns?.sets.keys() ?? [])]).sort();
}
