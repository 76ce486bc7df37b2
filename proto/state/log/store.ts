/**
 * All logs that this host has, and an index from keys to the owners that claim them. Readers see only the
 * claims of visible owners (owners.ts) that may write them, and learn of changes through `takeChange`.
 */
import type { LogName } from '../../signing.ts';
import { TABLE } from '../interface.ts';
import type { Claim, StateChange, StateRecord, Table } from '../interface.ts';
import { add64 } from '../records/hash.ts';
import { recordId } from '../records/record.ts';
import type { LogRecord } from '../records/record.ts';
import { NO_TABLE_LIMITS, TABLE_LIVE_MAX } from '../records/table-limits.ts';
import { mobilityOf } from '../values/endpoint.ts';
import { interestKeyHex, vniOfKeyHex } from '../values/interest.ts';
import { OwnerLog } from './owner-log.ts';
import type { Owners } from './owners.ts';

interface Scope {
  readonly logs: Map<string, OwnerLog>;
  /** Owners with a live record, by table and id. A single owner, the usual case, is stored without a set. */
  readonly claimants: Map<number, Map<string, OwnerLog | Set<OwnerLog>>>;
  root: bigint | undefined;
}

const UNKNOWN_OWNERS_SHARE = 0.75;
const KNOWN_TABLES = new Set<number>(Object.values(TABLE));

export class Store {
  readonly #self: string;
  readonly #owners: Owners;
  readonly #capacity: number;
  readonly #ownersMax: number;
  readonly #scopes = new Map<number, Scope>();
  readonly #changes = new ChangeQueue();
  readonly #interests = new Set<number>();
  readonly #interestedCache = new Map<number, readonly string[]>();
  /** Called for every record that is added, replaced or removed. */
  onChange: (log: OwnerLog, record: LogRecord) => void = () => {};
  /** Whether readers may see a record of another host. */
  permits: (owner: string, scope: number, table: Table, keyHex: string) => boolean = () => true;

  constructor(self: string, owners: Owners, capacity: number, ownersMax: number) {
    this.#self = self;
    this.#owners = owners;
    this.#capacity = capacity;
    this.#ownersMax = ownersMax;
  }

  // Logs

  log(scope: number, owner: string): OwnerLog | undefined {
    return this.#scopes.get(scope)?.logs.get(owner);
  }

  logs(scope: number): Iterable<OwnerLog> {
    return this.#scopes.get(scope)?.logs.values() ?? [];
  }

  scopes(): Iterable<number> {
    return this.#scopes.keys();
  }

  /** Returns the log, creating it if needed. undefined if the scope has too many owners. */
  open(name: LogName): OwnerLog | undefined {
    const scope = this.#scope(name.scope);
    const known = scope.logs.get(name.owner);
    if (known !== undefined) return known;
    if (scope.logs.size >= this.#ownersMax) return undefined;
    const limits = name.owner === this.#self ? NO_TABLE_LIMITS : TABLE_LIVE_MAX;
    const log = new OwnerLog(name, this.#capacity, this.#recordChanged, limits);
    scope.logs.set(name.owner, log);
    return log;
  }

  /** A quarter of the owner slots of a scope is reserved for members. */
  hasRoomForUnknownOwners(scope: number): boolean {
    return (this.#scopes.get(scope)?.logs.size ?? 0) < this.#ownersMax * UNKNOWN_OWNERS_SHARE;
  }

  /** Every log of an owner, in all scopes. */
  *logsOf(owner: string): Generator<OwnerLog> {
    for (const { logs } of this.#scopes.values()) {
      const log = logs.get(owner);
      if (log !== undefined) yield log;
    }
  }

  removeLog(log: OwnerLog): void {
    log.clear();
    this.#scopes.get(log.scope)?.logs.delete(log.owner);
    this.touch(log.scope);
  }

  /** This host left the network: drops the logs of others. Ours stays, for hosts that still ask for it. */
  leaveScope(scope: number): void {
    for (const log of this.logs(scope)) if (log.owner !== this.#self) this.removeLog(log);
  }

  /** Forgets a scope that no host is attached to, with our own log. */
  removeScope(scope: number): void {
    for (const log of this.logs(scope)) log.clear();
    this.#scopes.delete(scope);
  }

  /** Marks the root of the scope as outdated. */
  touch(scope: number): void {
    const known = this.#scopes.get(scope);
    if (known !== undefined) known.root = undefined;
  }

  /** Queues all claims of an owner whose visibility changed. */
  touchOwner(owner: string): void {
    this.#interestedCache.clear();
    for (const log of this.logsOf(owner)) {
      this.touch(log.scope);
      for (const record of log.records.values()) if (!record.tombstone) this.#queueChange(log, record);
    }
  }

  // Readers

  claims(scope: number, table: Table, keyHex: string, owners?: Iterable<string>): readonly Claim[] {
    const id = recordId(table, keyHex);
    const claims: Claim[] = [];
    const logs = owners && Array.from(owners, (owner) => this.log(scope, owner));
    for (const log of logs ?? this.#claimants(scope, table, keyHex)) {
      const record = log?.records.get(id);
      if (log === undefined || record?.tombstone !== false) continue;
      const liveness = this.#owners.liveness(log.owner);
      if (liveness !== 'alive' && liveness !== 'held') continue;
      if (log.owner !== this.#self && !this.permits(log.owner, scope, table, keyHex)) continue;
      const { value, hlc } = record;
      claims.push({ owner: log.owner, held: liveness === 'held', value, hlc });
    }
    return orderClaims(table, claims);
  }

  *records(scope: number, table: Table, isVisible = true): Generator<StateRecord> {
    for (const [id, logs] of this.#scopes.get(scope)?.claimants.get(table) ?? []) {
      for (const { owner, records } of logs instanceof Set ? logs : [logs]) {
        const record = records.get(id);
        if (record?.tombstone !== false || this.#owners.isVisible(owner) !== isVisible) continue;
        const { key, keyHex, value, hlc } = record;
        if (owner === this.#self || this.permits(owner, scope, table, keyHex))
          yield { scope, owner, table, key, value, hlc };
      }
    }
  }

  interests(): ReadonlySet<number> {
    return this.#interests;
  }

  /** Whether this host keeps the logs of the scope, and so can serve them. */
  serves(scope: number): boolean {
    return scope === 0 || this.#interests.has(scope);
  }

  /** Whether the owner is attached to the scope, by its latest interest record. */
  participates(owner: string, scope: number): boolean {
    const log = this.log(0, owner);
    const record = log?.records.get(recordId(TABLE.interest, interestKeyHex(scope)));
    return record !== undefined && !record.tombstone && record.epoch === log!.epoch;
  }

  /** Live owners that are attached to the scope, this host included. */
  interested(scope: number): readonly string[] {
    const cached = this.#interestedCache.get(scope);
    if (cached !== undefined) return cached;
    const names: string[] = [];
    if (scope === 0) names.push(this.#self, ...this.#owners.peers());
    else {
      for (const { owner } of this.#claimants(0, TABLE.interest, interestKeyHex(scope))) {
        if (owner === this.#self || this.#owners.isPeer(owner)) names.push(owner);
      }
    }
    // Nothing would delete the entry of a removed network.
    if (names.length > 0) this.#interestedCache.set(scope, names);
    return names;
  }

  /** A cheap upper bound for the length of `interested`. */
  interestedAtMost(scope: number): number {
    if (scope === 0) return this.#owners.size + 1;
    const known = this.#claimants(0, TABLE.interest, interestKeyHex(scope));
    return known instanceof Set ? known.size : known.length;
  }

  /** Call when membership changed. */
  forgetInterested(): void {
    this.#interestedCache.clear();
  }

  /** The sum of the hashes of all visible logs. Hosts with the same records have the same root. */
  root(scope: number): bigint {
    const known = this.#scopes.get(scope);
    if (known === undefined) return 0n;
    if (known.root === undefined) {
      let root = 0n;
      for (const log of known.logs.values()) {
        if (log.have > 0 && this.#owners.isVisible(log.owner)) root = add64(root, log.lineHash);
      }
      known.root = root;
    }
    return known.root;
  }

  takeChange(): StateChange | undefined {
    return this.#changes.take();
  }

  // Internals

  #scope(scope: number): Scope {
    return this.#scopes.getOrInsertComputed(scope, () => ({
      logs: new Map(),
      claimants: new Map(),
      root: undefined,
    }));
  }

  #claimants(scope: number, table: Table, keyHex: string): Set<OwnerLog> | OwnerLog[] {
    const known = this.#scopes.get(scope)?.claimants.get(table)?.get(recordId(table, keyHex));
    if (known === undefined) return [];
    return known instanceof Set ? known : [known];
  }

  readonly #recordChanged = (
    log: OwnerLog,
    id: string,
    before: LogRecord | undefined,
    after: LogRecord | undefined,
  ): void => {
    const scope = this.#scopes.get(log.scope)!;
    scope.root = undefined;
    const isLive = after !== undefined && !after.tombstone;
    const wasLive = before !== undefined && !before.tombstone;
    const record = (after ?? before)!;
    const index = scope.claimants.getOrInsertComputed(record.table, () => new Map());
    if (isLive && !wasLive) addClaimant(index, id, log);
    if (!isLive && wasLive) dropClaimant(index, id, log);
    if (log.scope === 0 && record.table === TABLE.interest && isLive !== wasLive)
      this.#interestChanged(log, record.keyHex, isLive);
    this.onChange(log, record);
    if (this.#owners.isVisible(log.owner)) this.#queueChange(log, record);
  };

  #interestChanged(log: OwnerLog, keyHex: string, isLive: boolean): void {
    const vni = vniOfKeyHex(keyHex);
    if (vni === undefined) return;
    this.#interestedCache.delete(vni);
    if (log.owner !== this.#self) return;
    if (isLive) this.#interests.add(vni);
    else this.#interests.delete(vni);
  }

  #queueChange({ scope, owner }: OwnerLog, record: LogRecord): void {
    const { table, keyHex } = record;
    if (!KNOWN_TABLES.has(table)) return;
    this.#changes.add({ scope, table: table as Table, keyHex }, owner);
  }
}

function addClaimant(index: Map<string, OwnerLog | Set<OwnerLog>>, id: string, log: OwnerLog): void {
  const known = index.get(id);
  if (known === undefined) index.set(id, log);
  else if (known instanceof Set) known.add(log);
  else index.set(id, new Set([known, log]));
}

function dropClaimant(index: Map<string, OwnerLog | Set<OwnerLog>>, id: string, log: OwnerLog): void {
  const known = index.get(id);
  if (!(known instanceof Set)) {
    index.delete(id);
    return;
  }
  known.delete(log);
  if (known.size === 1) index.set(id, known.values().next().value!);
}

/**
 * The keys whose changes the reader has not polled yet. Each key is queued once, so the number of keys bounds
 * the queue.
 *
 * It has an array beside its Map, because taking from the front of a Map gets slow: iteration
 * visits the deleted entries.
 */

class ChangeQueue {
  #changes: StateChange[] = [];
  #head = 0;
  /** The `owners` of each queued change. */
  readonly #queued = new Map<string, Set<string> | undefined>();

  add(change: StateChange, owner: string): void {
    const key = keyOf(change);
    if (this.#queued.has(key)) return void this.#queued.get(key)?.add(owner);
    const owners = change.scope === 0 ? new Set([owner]) : undefined;
    this.#queued.set(key, owners);
    this.#changes.push(owners ? { ...change, owners } : change);
  }

  take(): StateChange | undefined {
    const change = this.#changes[this.#head];
    if (change === undefined) return undefined;
    this.#head++;
    this.#queued.delete(keyOf(change));
    if (this.#head * 2 > this.#changes.length) {
      this.#changes = this.#changes.slice(this.#head);
      this.#head = 0;
    }
    return change;
  }
}

const keyOf = ({ scope, table, keyHex }: StateChange): string => `${scope}/${table}/${keyHex}`;

/**
 * Sorts the claims of several owners on one key in place, best first, so that all readers choose the same
 * winner.
 *
 * A live owner comes before a held one. After that, the higher mobility sequence wins among endpoints (RFC
 * 7432, section 15), then the higher HLC, and then the lower owner name. Malformed endpoint claims come last.
 */

export function orderClaims(table: number, claims: Claim[]): readonly Claim[] {
  if (claims.length < 2) return claims;
  if (table !== TABLE.endpoint) return claims.sort(byTime);
  const mobility = new Map(claims.map((claim) => [claim, mobilityOf(claim.value) ?? -1]));
  return claims.sort((a, b) => {
    const ma = mobility.get(a)!;
    const mb = mobility.get(b)!;
    if (ma < 0 !== mb < 0) return ma < 0 ? 1 : -1;
    if (a.held !== b.held) return a.held ? 1 : -1;
    return ma === mb ? byTime(a, b) : mb - ma;
  });
}

function byTime(a: Claim, b: Claim): number {
  if (a.held !== b.held) return a.held ? 1 : -1;
  if (a.hlc !== b.hlc) return a.hlc > b.hlc ? -1 : 1;
  return a.owner < b.owner ? -1 : 1;
}
