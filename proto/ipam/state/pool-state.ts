/**
 * This host's state in one pool: its allocation, the replicas that it keeps, and the records of other hosts.
 * range-pool.ts defines the terms. The rules of both protocols change the allocation
 * through `change`, which raises the revision.
 */
import { toHex } from '../../bytes.ts';
import type { Rng } from '../../env.ts';
import type { Family } from '../../prefix.ts';
import { NO_ALLOCATION, isCommitted, isEmpty, isSameLineage } from '../allocation.ts';
import type {
  Allocation,
  AllocationRecord,
  BackupHost,
  Lineage,
  Owned,
  ReplicaRecord,
} from '../allocation.ts';
import { intersect, merge, without } from '../block.ts';
import type { Block } from '../block.ts';
import type { PoolEvent } from '../events.ts';
import type { Members } from '../members.ts';
import { replicaKey } from '../records.ts';
import { RECORD_MAX_BYTES, ROOMY, bytesOf } from '../room.ts';
import { Changes } from './changes.ts';
import { ClosedState } from './closed-state.ts';
import { LeaseState } from './lease-state.ts';
import type { Replica, SavedPool } from './saved.ts';
import { TakeoverReports } from './takeover-reports.ts';

export interface PoolStateOptions {
  readonly self: string;
  /** Key of the allocation record: network and family. */
  readonly pool: Uint8Array;
  readonly family: Family;
  readonly subnet: Block;
  /** The part of the subnet that is divided into ranges. The default is the whole subnet. */
  readonly shared?: Block;
  /** Higher than in every earlier run. */
  readonly session: number;
  readonly rng: Rng;
  /** How long a silent host keeps its allocation. */
  readonly leaseMs: number;
  /** Size limit of records, the same on all hosts. Simulations use a lower one. */
  readonly recordMaxBytes?: number;
}

/** The records of another host. */
export interface Peer {
  allocation: AllocationRecord | undefined;
  /** The host's answers about the replicas that it keeps, by record key. */
  readonly replicas: Map<string, ReplicaRecord>;
}

/** Limits the cache of replica record keys, which saves hashing the names. */
const KEYS_MAX = 4_096;
/** Far more hosts than lose their disks without being restored or taken over. */
const FORMER_MAX = 256;
/** Far more transfers than are offered at one time. */
const DECLINED_MAX = 256;

export class PoolState {
  readonly options: PoolStateOptions;
  readonly changes = new Changes();
  readonly lease: LeaseState;
  readonly closed: ClosedState;
  session: number;
  storeId: number;
  incarnation = 0;
  lineage: Lineage | undefined;
  allocation: Allocation = NO_ALLOCATION;
  /** Every backup host has a replica that names all current backup hosts. */
  isSettled = true;
  readonly replicas = new Map<string, Replica>();
  /**
   * Blocks that were taken over within the last lease. Their former owner may come back and resume its lease.
   */
  inherited: readonly Block[] = [];

  // The fields from here on are not saved.
  /** The binary logarithm of the number of free addresses at the last count, or -1 if there were none. */
  freeBits = -1;
  /** The `available` or committed blocks at the last count. */
  counted: readonly Block[] | undefined;
  /**
   * The last records of hosts that are no members any more, or have announced another incarnation since, by
   * incarnation.
   */
  readonly formerRecords = new Map<number, Owned>();
  inheritedMs: number;
  committedRev = 0;
  committedOwn: readonly Block[] = [];
  readonly peers = new Map<string, Peer>();
  /** Counts received allocation records. */
  peersVersion = 0;
  readonly #takeoverReports = new TakeoverReports();
  readonly #newOwners = new Map<number, string>();
  #newOwnersOf: { peers: number; lineage: Lineage | undefined } = { peers: -1, lineage: undefined };
  #others:
    | {
        peersVersion: number;
        lineage: Lineage | undefined;
        takenOver: readonly number[];
        found: readonly Owned[];
      }
    | undefined;
  readonly #keys = new Map<string, string>();
  readonly #declined = new Set<number>();
  events: PoolEvent[] = [];

  constructor(now: number, options: PoolStateOptions, saved: SavedPool | undefined) {
    this.options = options;
    this.lease = new LeaseState(now, options.leaseMs, this.changes, saved);
    this.closed = new ClosedState(this.changes, saved);
    this.inheritedMs = now;
    this.storeId = saved?.storeId ?? this.random();
    this.session = Math.max(options.session, (saved?.session ?? 0) + 1);
    if (saved === undefined) return;
    this.incarnation = saved.incarnation;
    this.lineage = saved.lineage;
    this.allocation = saved.allocation;
    this.isSettled = saved.isSettled;
    this.inherited = saved.inherited ?? [];
    if (this.hasAllocation && this.allocation.backupHosts.length === 0) this.#goUnbacked();
    for (const [name, replica] of saved.replicas) this.replicas.set(name, { ...replica });
  }

  saved(): SavedPool {
    const { session, storeId, incarnation, lineage, allocation, isSettled, inherited } = this;
    const replicas = new Map([...this.replicas].map(([name, replica]) => [name, { ...replica }]));
    const parts = {
      ...this.lease.toSave(),
      ...this.closed.toSave(),
      ...(inherited.length > 0 && { inherited }),
    };
    return { session, storeId, incarnation, lineage, allocation, isSettled, replicas, ...parts };
  }

  get self(): string {
    return this.options.self;
  }

  /** The part of the subnet that is divided into ranges. */
  get shared(): Block {
    return this.options.shared ?? this.options.subnet;
  }

  get asBackupHost(): BackupHost {
    return { name: this.self, incarnation: this.incarnation, storeId: this.storeId };
  }

  get hasAllocation(): boolean {
    return this.incarnation !== 0;
  }

  get isCommitted(): boolean {
    return this.committedRev >= this.allocation.rev;
  }

  /** Whether the named host is our only backup host. */
  backupHostsAre(name: string): boolean {
    const { backupHosts } = this.allocation;
    return backupHosts.length > 0 && backupHosts.every((backupHost) => backupHost.name === name);
  }

  /**
   * A root with fewer than two backup hosts needs no lease. With two hosts, neither can tell a partition from
   * a failure of the other, so the backup host never takes over after a timeout.
   */
  get isUnbound(): boolean {
    return this.allocation.isRoot && this.allocation.backupHosts.length < 2 && this.isSettled;
  }

  /** Whether no other host can have taken over our allocation. */
  isValid(now: number): boolean {
    if (this.closed.isLeaseless) return this.closed.available !== undefined;
    return this.hasAllocation && this.lease.isConfirmed && (this.isUnbound || now < this.lease.untilMs);
  }

  /** Blocks that this host may allocate from now. */
  usable(now: number): Block[] {
    if (this.closed.isLeaseless) return intersect(this.allocation.own, this.closed.available ?? []);
    if (this.isValid(now)) return intersect(this.allocation.own, this.committedOwn);
    return now < this.lease.resumedUntilMs
      ? intersect(this.allocation.own, this.lease.saved?.blocks ?? [])
      : [];
  }

  /** The usable blocks, without those that are reserved for Docker's own IPAM. */
  forEndpoints(now: number): Block[] {
    return without(this.usable(now), this.allocation.docker);
  }

  /** Incarnations that were taken over, each with its new owner. Committed takeovers only. */
  get newOwners(): ReadonlyMap<number, string> {
    if (this.#newOwnersOf.peers === this.peersVersion && this.#newOwnersOf.lineage === this.lineage)
      return this.#newOwners;
    this.#newOwners.clear();
    this.#newOwnersOf = { peers: this.peersVersion, lineage: this.lineage };
    for (const [name, { allocation: record }] of this.peers) {
      if (record === undefined || !isCommitted(record) || !this.sharesLineage(record)) continue;
      for (const incarnation of record.allocation.takenOver)
        if (!this.#newOwners.has(incarnation)) this.#newOwners.set(incarnation, name);
    }
    return this.#newOwners;
  }

  learn(name: string, peer: Peer, record: AllocationRecord): void {
    const former = peer.allocation;
    if (former?.incarnation !== record.incarnation) this.#keepFormer(name, former);
    this.formerRecords.delete(record.incarnation);
    peer.allocation = record;
    this.#takeoverReports.learn(record);
    this.peersVersion++;
    this.changes.note();
  }

  #keepFormer(name: string, record: AllocationRecord | undefined): void {
    if (record === undefined || record.incarnation === 0) return;
    this.formerRecords.set(record.incarnation, { name, record });
    if (this.formerRecords.size > FORMER_MAX)
      this.formerRecords.delete(this.formerRecords.keys().next().value!);
  }

  /** Sets the members, and forgets the hosts that are none or have another key now. */
  setMembers(members: Members | undefined): void {
    const before = this.closed.members;
    this.closed.members = members;
    for (const [name, { allocation }] of members === undefined ? [] : this.peers) {
      const key = members?.keys.get(name);
      if (key !== undefined && key === (before?.keys.get(name) ?? key)) continue;
      this.#keepFormer(name, allocation);
      this.peers.delete(name);
    }
    this.peersVersion++;
    this.changes.note();
  }

  /** The other hosts with an allocation in this pool that no host has taken over. */
  others(): readonly Owned[] {
    const { peersVersion, lineage, allocation } = this;
    const known = this.#others;
    if (
      known?.peersVersion === peersVersion &&
      known.lineage === lineage &&
      known.takenOver === allocation.takenOver
    )
      return known.found;
    const found: Owned[] = [];
    this.#others = { peersVersion, lineage, takenOver: allocation.takenOver, found };
    for (const [name, { allocation: record }] of this.peers)
      if (record !== undefined && this.sharesLineage(record) && !this.hasEnded(record.incarnation))
        found.push({ name, record });
    return found;
  }

  /** This host, and the `others`. */
  owners(): Owned[] {
    return [{ name: this.self, record: this.record() }, ...this.others()];
  }

  /** The other members of which this host has no record for the pool. */
  silentMembers(): string[] {
    const names = [...(this.closed.members?.keys.keys() ?? [])];
    return names.filter((name) => name !== this.self && this.peers.get(name)?.allocation === undefined);
  }

  /** The members that are known to run an earlier release, or to use leases. */
  olderHosts(): string[] {
    const names: string[] = [];
    for (const [name, { allocation }] of this.peers)
      if (allocation !== undefined && allocation.role === undefined) names.push(name);
    return names;
  }

  /** The blocks that the `owners` own or offer, apart from those of one incarnation. */
  claimed(except = 0): Block[] {
    const blocks = this.owners().flatMap(({ record: { incarnation, allocation } }) => {
      const offered = allocation.transfers.filter((transfer) => transfer.incarnation !== except);
      return incarnation === except ? [] : [...allocation.own, ...offered.map(({ block }) => block)];
    });
    return merge(blocks);
  }

  /** The blocks that no known record of a member claims. */
  unowned(): Block[] {
    return without([this.shared], this.claimed());
  }

  /** Forgets a record, as if it had never arrived. */
  forget({ name, record }: Owned): void {
    this.formerRecords.delete(record.incarnation);
    if (this.peers.get(name)?.allocation === record) this.peers.delete(name);
    this.peersVersion++;
    this.changes.note();
  }

  /**
   * Whether any host has reported a takeover of this incarnation that is or may become committed. No transfer
   * to or from such an incarnation may proceed, because its new owner may already have settled that transfer.
   * `newOwners` is not enough for this check: a takeover disappears from it while the new owner's latest
   * record is uncommitted.
   */
  mayHaveEnded(incarnation: number): boolean {
    const isReported = this.#takeoverReports.has(incarnation, (author) => this.#isVoid(author, incarnation));
    return isReported || this.allocation.takenOver.includes(incarnation);
  }

  /**
   * Whether an uncommitted takeover can never be committed. A host that has taken its author over would list
   * it too. And a root cannot drop its successor without the observer, which stores nothing after its
   * promise.
   */
  #isVoid(author: number, incarnation: number): boolean {
    if (this.closed.isLeaseless) return false;
    if (this.#takeoverReports.isCommitted(author)) return true;
    if (this.isCommitted && this.allocation.takenOver.includes(author)) return true;

    const answers = [...this.peers.values()].flatMap(({ replicas }) => [...replicas.values()]);
    const promises = [
      ...[...this.replicas.values()].filter(({ isPromised }) => isPromised),
      ...answers.filter(({ status }) => status === 'promised'),
    ];
    return promises.some(
      (root) => root.incarnation === author && root.allocation?.backupHosts[0]?.incarnation === incarnation,
    );
  }

  /** Whether this host has taken this incarnation over, or has ever seen a committed takeover of it. */
  hasEnded(incarnation: number): boolean {
    return this.#takeoverReports.isCommitted(incarnation) || this.allocation.takenOver.includes(incarnation);
  }

  /**
   * Whether to ignore a record's allocation. Uncommitted reports about one without a lease date from its time
   * with one.
   */
  isOver({ incarnation, isLeaseless }: AllocationRecord): boolean {
    return isLeaseless === true ? this.hasEnded(incarnation) : this.mayHaveEnded(incarnation);
  }

  /** The answer that `backupHost` gives to the host named `replica`. */
  answerOf(backupHost: string, replica: string): ReplicaRecord | undefined {
    const peer = this.peers.get(backupHost);
    return peer === undefined || peer.replicas.size === 0
      ? undefined
      : peer.replicas.get(this.replicaKeyHex(replica));
  }

  /** Whether any host is known to keep a replica for this name. */
  isReplicated(name: string): boolean {
    const hasAnswer = (host: string): boolean =>
      (this.answerOf(host, name)?.backupHost.incarnation ?? 0) !== 0;
    return this.replicas.has(name) || [...this.peers.keys()].some(hasAnswer);
  }

  replicaKeyHex(replica: string): string {
    let hex = this.#keys.get(replica);
    if (hex === undefined) {
      if (this.#keys.size > KEYS_MAX) this.#keys.clear();
      hex = toHex(replicaKey(this.options.pool, replica));
      this.#keys.set(replica, hex);
    }
    return hex;
  }

  /** Never returns 0, which means "no incarnation". */
  random(): number {
    return this.options.rng.u32() || 1;
  }

  change(part: Partial<Omit<Allocation, 'rev'>>): void {
    this.allocation = { ...this.allocation, ...part, rev: this.allocation.rev + 1 };
    this.touch();
    if (this.allocation.backupHosts.length === 0) this.#goUnbacked();
  }

  #goUnbacked(): void {
    this.lease.isConfirmed = true;
    this.lease.untilMs = Infinity;
    this.commit();
  }

  setCount(counted: readonly Block[], freeBits: number): void {
    if (freeBits !== this.freeBits || counted !== this.counted) this.changes.note();
    this.counted = counted;
    this.freeBits = freeBits;
  }

  noteInherited(now: number, blocks: readonly Block[]): void {
    this.inherited = merge([...intersect(this.inherited, this.allocation.own), ...blocks]);
    this.inheritedMs = now;
  }

  /** Marks a change that must be saved but has no revision. */
  touch(): void {
    this.changes.touch();
  }

  commit(): void {
    this.committedRev = this.allocation.rev;
    this.committedOwn = this.allocation.own;
    this.lease.wasUnbound = false;
    this.changes.note();
  }

  /**
   * Whether `next` may replace our backup hosts. One backup host that all versions of our record name must
   * remain, because a takeover based on any of these versions then needs its consent.
   */
  #mayChangeTo(next: readonly BackupHost[]): boolean {
    return this.allocation.backupHosts.length === 0 || this.#kept(next).length > 0;
  }

  /**
   * Whether one of our backup hosts may go, so that only `rest` remains. A single, settled one needs no
   * replacement. An unbound root may always drop one, because that host may have died during a change.
   */
  mayDropTo(rest: readonly BackupHost[]): boolean {
    const isOnlyOne = this.isSettled && this.allocation.backupHosts.length === 1;
    return isOnlyOne || this.lease.wasUnbound || this.#mayChangeTo(rest);
  }

  #kept(next: readonly BackupHost[]): BackupHost[] {
    const { backupHosts } = this.allocation;
    const sure = backupHosts.filter(({ name }) => this.isSettled || this.lease.retained.includes(name));
    return next.filter((each) => sure.includes(each));
  }

  changeBackupHosts(now: number, next: readonly BackupHost[]): void {
    if (!this.#mayChangeTo(next)) return;
    const kept = this.#kept(next);
    // A host that had no backup host retains none. Nobody can take it over yet, so it need not wait for them.
    const retained = kept.length > 0 || this.allocation.backupHosts.length === 0 ? kept : next;
    this.setBackupHosts(
      now,
      next,
      retained.map(({ name }) => name),
    );
  }

  /**
   * Updates the `storeId` of a backup host that lost its disk. An observer may have lost its promise with the
   * disk, so the root may have been taken over without knowing. The root therefore continues only if it keeps
   * another backup host, if it cannot be taken over, or if its lease is still valid, which rules out a
   * promise.
   */
  renewBackupHosts(now: number, next: readonly BackupHost[]): void {
    const { backupHosts, isRoot } = this.allocation;
    const kept = this.#kept(next);
    const isUntakable = this.isSettled ? backupHosts.length === 1 : this.lease.retained.length === 0;
    if (isRoot && kept.length === 0 && !isUntakable && !this.isValid(now)) return;
    this.setBackupHosts(
      now,
      next,
      (kept.length > 0 ? kept : next).map(({ name }) => name),
    );
  }

  setBackupHosts(now: number, backupHosts: readonly BackupHost[], retained: readonly string[]): void {
    const hadNoLease = this.allocation.isRoot && this.allocation.backupHosts.length < 2;
    this.lease.wasUnbound = this.isUnbound;
    this.isSettled = backupHosts.length === 0;
    this.lease.retained = retained;
    this.change({ backupHosts });
    // The root needs a lease from now on. It gets a full one, because no takeover timeout can have started
    // earlier.
    if (hadNoLease && backupHosts.length > 1) this.lease.untilMs = now + this.lease.durationMs;
  }

  /** Creates the pool: this host owns all of its shared part. */
  create(atMs: number): void {
    this.#begin(this.random(), { atMs: Math.floor(atMs), origin: this.self });
    this.isSettled = true;
    this.lease.retained = [];
    this.allocation = { ...NO_ALLOCATION, isRoot: true };
    this.change({ own: [this.shared] });
  }

  /** Starts an incarnation with the allocation in a replica: a restored one, or this host's first block. */
  adopt(now: number, incarnation: number, lineage: Lineage, allocation: Allocation): void {
    this.#begin(incarnation, lineage);
    this.allocation = allocation;
    this.isSettled = false;
    this.lease.retained = allocation.backupHosts.map(({ name }) => name);
    this.committedRev = 0;
    this.committedOwn = [];
    this.lease.nextBeat(now);
    this.touch();
  }

  #begin(incarnation: number, lineage: Lineage): void {
    this.incarnation = incarnation;
    this.lineage = lineage;
    this.closed.expected = undefined;
    this.lease.wasUnbound = false;
    this.lease.setSaved(undefined);
    this.lease.expire();
  }

  /**
   * Discards the allocation and all replicas. The new session makes hosts ignore the messages that are in
   * flight.
   */
  reset(now: number, reason: 'taken-over' | 'other-lineage', by: string): void {
    if (!isEmpty(this.record())) this.events.push({ type: 'lost', reason, by });
    if (this.closed.isLeaseless) this.closed.formerDocker ??= this.allocation.docker[0];
    this.closed.reset();
    this.lease.reset(now);
    this.session++;
    this.storeId = this.random();
    this.incarnation = 0;
    this.lineage = undefined;
    this.allocation = NO_ALLOCATION;
    this.isSettled = true;
    this.replicas.clear();
    this.inherited = [];
    this.committedRev = 0;
    this.committedOwn = [];
    this.touch();
  }

  invalidateLease(now: number): void {
    if (this.allocation.backupHosts.length === 0) return;
    this.lease.expire();
    this.lease.nextBeat(now);
  }

  sharesLineage(record: AllocationRecord): boolean {
    return (
      record.lineage !== undefined &&
      this.lineage !== undefined &&
      isSameLineage(record.lineage, this.lineage)
    );
  }

  record(): AllocationRecord {
    const { session, storeId, incarnation, lineage, committedRev, freeBits, allocation } = this;
    const { beat, needsWitnesses } = this.lease;
    const { isLeaseless, wantsRelease, members, census } = this.closed;
    return {
      session,
      storeId,
      incarnation,
      lineage,
      beat,
      committedRev,
      freeBits,
      allocation,
      canWitness: true,
      ...(needsWitnesses && { needsWitnesses }),
      ...(isLeaseless && { isLeaseless }),
      ...(members && { role: members.role }),
      ...(members && wantsRelease && { wantsRelease }),
      ...(members && census && { census }),
    };
  }

  /** Whether this host can add the blocks, and still has room for transfers. */
  hasRoomFor(blocks: readonly Block[]): boolean {
    const own = merge([...this.allocation.own, ...blocks]);
    const isSmaller = own.length <= this.allocation.own.length;
    return isSmaller || this.bytesWith({ own, transfers: [] }) <= this.recordMaxBytes * ROOMY;
  }

  /** Whether the changed allocation fits into our record and into the answers of our backup hosts. */
  fits(part: Partial<Allocation>): boolean {
    return this.bytesWith(part) <= this.recordMaxBytes;
  }

  bytesWith(part: Partial<Allocation>): number {
    const allocation = { ...this.allocation, ...part };
    return bytesOf(this.self, { ...this.record(), allocation }, this.options.family);
  }

  get recordMaxBytes(): number {
    return this.options.recordMaxBytes ?? RECORD_MAX_BYTES;
  }

  /**
   * Declines a transfer that doesn't fit into our record by starting a new session, which makes the donor
   * take the block back. A transfer is declined only once, because earlier releases offer it again to each
   * new session.
   */
  decline(transferId: number): void {
    if (this.#declined.has(transferId)) return;
    this.#declined.add(transferId);
    if (this.#declined.size > DECLINED_MAX) this.#declined.delete(this.#declined.values().next().value!);
    this.session++;
    this.touch();
  }
}
