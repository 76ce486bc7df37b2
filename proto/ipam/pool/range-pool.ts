/**
 * IPAM without a coordinator. At any time, at most one host may allocate a given address of a subnet.
 *
 * Terms:
 *
 * - Pool: one subnet of one network. Block: an aligned prefix within the pool.
 * - Allocation: the blocks that one host owns. Only that host changes it, and each change has a new revision.
 * - Backup host: a host that stores a copy of another host's allocation. The copy is the replica, and the
 *   backup host's replica record is its answer to the owner.
 * - Committed: a revision is committed once a backup host has it on disk. Hosts act only on committed
 *   revisions, so a replica shows every block that its owner has given away.
 * - Lease: the time for which a host may allocate after a heartbeat that a backup host has answered.
 * - Takeover: a backup host adds the blocks of a host that is gone to its own allocation.
 * - Root: the host that created the pool, or took over from that host. The backup hosts form a tree below it.
 *   The root has up to two backup hosts itself, the successor and the observer.
 * - Incarnation: a random ID of one allocation, from its first block until it is taken over.
 *   It survives restarts, and has nothing to do with SWIM's incarnation numbers.
 * - Session: a number that grows with each start of a host, so that messages for an earlier run can be
 *   ignored.
 * - Lineage: when and by which host the pool was created.
 *
 * The directories, lowest first:
 *
 * - The files of ipam/ itself have the values and their encodings.
 * - state/ has this host's state, and the read-only view of it.
 * - replication/ has the mechanisms that both protocols use.
 * - leases/ and closed/ have the rules of one protocol each.
 * - pool/ drives these rules, and requests and allocates addresses.
 *
 * In a closed cluster, allocations have no lease, and closed-pool.ts has the rules. With leases, the steps
 * are:
 *
 * 1. One host creates the pool and owns the whole subnet (creation.ts).
 * 2. A host that needs addresses asks the host with the most free space (demand.ts, asking.ts).
 * 3. That host, the donor, transfers a block (answering.ts, transfers.ts). The donor of a host's first block
 *    becomes its backup host.
 * 4. The receiver saves and publishes its allocation (publication.ts). Its backup host stores the replica and
 *    answers (replicas.ts). The answer commits the revision and starts the lease (backup-hosts.ts).
 * 5. The host allocates addresses from its committed blocks (space.ts), and renews its lease (heartbeat.ts).
 * 6. If the host is silent for longer than its lease, its backup host takes it over (takeovers.ts). The root
 *    is taken over by its successor, after the observer has promised not to renew the root's lease.
 *
 * Recovery:
 *
 * - A host that lost its disk restores its allocation from the replica, and allocates nothing until then
 *   (backup-hosts.ts).
 * - A restarted host whose backup host is down continues with its saved lease (resumption.ts).
 * - A renamed host keeps its allocation and its place in the tree (renames.ts).
 * - Removed hosts whose backup hosts are gone too are taken over from their records (orphans.ts).
 * - Hosts that start alone with the same configuration create separate pools. When they meet, the pool with
 *   the later lineage is discarded (backup-hosts.ts).
 *
 * RangePool does no I/O. After each input (`learn*`, `handle*`, commands) call `flush`, which saves the state
 * and returns the records to write. Then poll messages and events until undefined, and sleep until
 * `nextDeadline`.
 */
import { WireError } from '../../bytes.ts';
import type { Rng } from '../../env.ts';
import type { Family } from '../../prefix.ts';
import { isEmpty } from '../allocation.ts';
import type { AllocationRecord, Lineage, Owned } from '../allocation.ts';
import { encodeAsk, encodeRefuse } from '../ask.ts';
import type { Ask, Refusal, Refuse } from '../ask.ts';
import { anyHolds, endOf, holds, intersect, isInside, without } from '../block.ts';
import type { Block } from '../block.ts';
import { ClosedPool } from '../closed/closed-pool.ts';
import { releaseOwners } from '../closed/independence.ts';
import { Regaining } from '../closed/regaining.ts';
import { takeOverLeaseless } from '../closed/removals.ts';
import { returnToLease } from '../closed/transition.ts';
import { shareFirst } from '../closed/twins.ts';
import type { PoolEvent } from '../events.ts';
import type { Askers, Holder } from '../holders.ts';
import { chooseBackupHosts, replaceBackupHosts } from '../leases/backup-tree.ts';
import { beat, nextBeatMs } from '../leases/heartbeat.ts';
import { Orphans, yieldUnverified } from '../leases/orphans.ts';
import { yieldToPartner } from '../leases/removed-root.ts';
import { followRenames } from '../leases/renames.ts';
import { Resumption } from '../leases/resumption.ts';
import type { Obstacle } from '../leases/resumption.ts';
import { SILENT_MS, findNewerClaim, isReclaimable, needsObserver, takeOver } from '../leases/takeovers.ts';
import type { Members } from '../members.ts';
import { decodeAllocationRecord, decodeReplicaRecord } from '../records.ts';
import {
  handleBackupAnswers,
  resetIfTakenOver,
  restoreOrAcceptRange,
  yieldToEarlierPool,
} from '../replication/backup-hosts.ts';
import { updateReplicas } from '../replication/replicas.ts';
import { acceptTransfers, forgetAccepted, settleTransfers } from '../replication/transfers.ts';
import { Space } from '../space.ts';
import { PoolState } from '../state/pool-state.ts';
import type { Peer } from '../state/pool-state.ts';
import type { SavedPool } from '../state/saved.ts';
import type { PoolView } from '../state/view.ts';
import { answerAsk } from './answering.ts';
import { Creation, forgetUnsharedPool } from './creation.ts';
import type { CreationOptions } from './creation.ts';
import { Demand } from './demand.ts';
import { Publication } from './publication.ts';
import type { RecordWrite } from './publication.ts';

export interface RangePoolOptions extends CreationOptions {
  readonly self: string;
  /** Key of the allocation record: network and family. */
  readonly pool: Uint8Array;
  readonly family: Family;
  readonly subnet: Block;
  /** The part of the subnet that is divided into ranges. The default is the whole subnet. */
  readonly shared?: Block;
  /** Gateways and other addresses that are never allocated. */
  readonly reserved: readonly bigint[];
  /** Higher than in every earlier run of this host. */
  readonly session: number;
  readonly rng: Rng;
  readonly leaseMs: number;
  /** Whether another network has merged into this one. */
  readonly hasTwin?: () => boolean;
  /** Size limit of records, the same on all hosts. Simulations use a lower one. */
  readonly recordMaxBytes?: number;
}

export interface TakeOptions {
  /** The containers that the address may be for, so that one of them can get its former address back. */
  readonly askers?: Askers;
  readonly isFixed?: boolean;
}

/** An address, or the reason why there is none. `wait`: other hosts are being asked. */
export type Taking =
  { readonly address: bigint } | { readonly reason: 'wait' | 'used' | 'special' | 'outside' };

export interface RemovedOwner {
  readonly name: string;
  /** The host was reinstalled: its name now belongs to another identity key. */
  readonly hasNewKey: boolean;
  /**
   * True only on the host where the operator ran the removal. That host creates the pool again if necessary.
   */
  readonly isCreator: boolean;
}

export type ReclaimAnswer =
  | { readonly done: true }
  | { readonly done: false; readonly reason: 'not-our-replica'; readonly backupHost: string | undefined }
  | { readonly done: false; readonly reason: 'alive' | 'waiting' | 'not-ready' };

/** The longest time until the next deadline. */
const REST_MS = 60_000;
const ROUNDS_MAX = 32;
const PEERS_MAX = 4_096;

export class RangePool {
  readonly options: RangePoolOptions;
  readonly space: Space;
  readonly #state: PoolState;
  readonly #publication: Publication;
  readonly #creation: Creation;
  readonly #demand: Demand;
  readonly #resumption: Resumption;
  readonly #orphans: Orphans;
  readonly #closedPool: ClosedPool;
  readonly #regaining: Regaining;
  #alive: ReadonlySet<string> = new Set();
  #messages: { to: string; bytes: Uint8Array }[] = [];
  /** This host has created the network while it was revoked. */
  #isCreationDeferred = false;
  #ranVersion = -1;
  #publishedVersion = -1;
  #flushedVersion = -1;
  #nowMs: number;

  constructor(now: number, options: RangePoolOptions, saved?: SavedPool) {
    this.options = options;
    this.space = new Space(options);
    this.#state = new PoolState(now, options, saved);
    this.#nowMs = now;
    this.#publication = new Publication(this.#state, options.pool);
    this.#creation = new Creation(options);
    this.#demand = new Demand(this.#state, this.space);
    this.#resumption = new Resumption(now, this.#state, options.wall);
    this.#orphans = new Orphans(this.#state);
    this.#closedPool = new ClosedPool(now, this.#state, options.hasTwin ?? (() => false));
    this.#regaining = new Regaining(this.#state, this.space);
  }

  // Input

  /**
   * Receives another host's allocation record. A record that is no longer visible (undefined) changes
   * nothing. `isCurrent` means that the record cannot be from an earlier installation of that host, so a
   * record with a new `storeId` is accepted even if its session is lower. Throws WireError.
   */
  learnAllocation(owner: string, bytes: Uint8Array | undefined, isCurrent = false): void {
    if (owner === this.options.self || bytes === undefined) return;
    const record = decodeAllocationRecord(bytes, this.options.family);
    if (!isWithin(record, this.options.subnet)) throw new WireError('a range outside its subnet');
    const peer = this.#peer(owner);
    const isNewDisk = isCurrent && record.storeId !== peer?.allocation?.storeId;
    if (peer === undefined || (!isNewDisk && isOlderRecord(record, peer.allocation))) return;
    this.#state.learn(owner, peer, record);
  }

  /**
   * Receives a replica record. `bytes` is undefined if it was withdrawn or is no longer visible. Throws
   * WireError.
   */
  learnReplica(owner: string, keyHex: string, bytes: Uint8Array | undefined): void {
    if (owner === this.options.self) return;
    const peer = this.#peer(owner);
    if (peer === undefined) return;
    if (bytes === undefined) peer.replicas.delete(keyHex);
    else {
      const record = decodeReplicaRecord(bytes, this.options.family);
      const isGood = record.backupHost.name === owner && this.#state.replicaKeyHex(record.owner) === keyHex;
      if (!isGood) throw new WireError('a replica record under a key that is not its own');
      if (peer.replicas.size < PEERS_MAX) peer.replicas.set(keyHex, record);
    }
    this.#state.changes.note();
  }

  #peer(name: string): Peer | undefined {
    const { peers, closed } = this.#state;
    if (closed.members?.has(name) === false) return undefined;
    let peer = peers.get(name);
    if (peer === undefined && peers.size < PEERS_MAX) {
      peer = { allocation: undefined, replicas: new Map() };
      peers.set(name, peer);
    }
    return peer;
  }

  /**
   * The members of a closed cluster, or undefined if the pool uses leases. Call it before all other inputs.
   * Records of other hosts are ignored, so pass them again after a change.
   */
  setMembers(members: Members | undefined): void {
    this.#state.setMembers(members);
  }

  /** Live hosts according to membership. */
  setAlive(alive: ReadonlySet<string>): void {
    this.#alive = alive;
    this.#state.changes.note();
  }

  /**
   * Reports that this host has finished joining the cluster or is alone. Only then may it create the pool.
   */
  setSettled(now: number, isSettled: boolean): void {
    this.#creation.setSettled(now, isSettled);
  }

  /** Throws WireError. */
  handleMessage(now: number, from: string, message: Ask | Refuse): void {
    if (message.kind === 'ask') this.#handleAsk(now, from, message);
    else if (message.session === this.#state.session) this.#demand.refused(now, from, message.reason);
    else {
      this.#regaining.refused(now, from, message);
      this.#closedPool.overlaps.refused(from, message);
    }
    this.#run(now);
  }

  handleDeadline(now: number): void {
    this.#run(now);
  }

  nextDeadline(): number {
    // A command can change the state after the last flush, for example by creating the pool. Flush again at
    // once.
    if (this.#state.changes.version !== this.#flushedVersion || this.#messages.length > 0) return this.#nowMs;
    const { lastSeenMs, patienceMs } = this.#state.lease;
    let next = this.#nowMs + REST_MS;
    // Overdue work that could not be done waits for the next input.
    const consider = (atMs: number): void => {
      if (atMs > this.#nowMs && atMs < next) next = atMs;
    };
    consider(this.#demand.nextDeadline());
    consider(this.#creation.nextDeadline());
    consider(this.#resumption.nextDeadline());
    consider(nextBeatMs(this.#state));
    this.#closedPool.deadlines().forEach(consider);
    this.#regaining.deadlines().forEach(consider);
    for (const atMs of lastSeenMs.values()) consider(atMs + patienceMs);
    return next;
  }

  // Commands

  /**
   * Creates the pool of a network that this host has just created or renumbered, so that no earlier pool can
   * exist. `former` is the lineage of the network's former subnet.
   */
  createNew(now: number, former?: Lineage): void {
    const state = this.#state;
    const { members } = state.closed;
    if (state.hasAllocation) return;
    if (members === undefined) return this.#creation.noteNew(now);
    this.#isCreationDeferred = former === undefined && !members.has(state.self);
    if (!members.has(state.self)) return;
    // Other members still announce the former lineage under the same key, and the earlier lineage wins.
    state.create(former === undefined ? this.options.wall() : Math.max(0, former.atMs - 1));
    this.#closedPool.twins.begin(now, members);
    this.#run(now);
  }

  /** Creates the pool at once, without evidence. */
  create(now: number): void {
    if (this.#state.hasAllocation) return;
    this.#state.create(this.options.wall());
    this.#run(now);
  }

  /**
   * Allocates `address`, or else any free address, preferably one that a container in `askers` had before.
   * With `isFixed`, `address` stays reserved for its container after its release. If the result is `wait`,
   * call again after each change.
   */
  take(now: number, address?: bigint, { askers = [], isFixed = false }: TakeOptions = {}): Taking {
    if (address !== undefined) return this.#takeExactly(now, address, isFixed);
    const blocks = this.#state.forEndpoints(now);
    const { inherited } = this.#state;
    let found: bigint | undefined;
    for (const part of shareFirst(this.#state, blocks)) {
      if (inherited.length > 0) found ??= this.space.next(without(part, inherited), askers);
      found ??= this.space.next(part, askers);
    }
    if (found === undefined) return this.#wait(now);
    const name = askers !== 'any' && askers.length === 1 ? askers[0]! : '';
    return this.#use(found, { name, isFixed: false });
  }

  #use(address: bigint, holder: Holder): Taking {
    // With its first container, a standby may become a holder of the reserve.
    if (this.space.used.size === 0 && this.#state.closed.isLeaseless) this.#state.changes.note();
    this.space.use(address, holder);
    this.markUnsaved();
    return { address };
  }

  #takeExactly(now: number, address: bigint, isFixed: boolean): Taking {
    if (!anyHolds([this.options.subnet], address)) return { reason: 'outside' };
    if (this.space.isSpecial(address)) return { reason: 'special' };
    if (
      this.space.isUsed(address) ||
      this.space.reclaimed.has(address) ||
      anyHolds(this.#state.allocation.docker, address)
    )
      return { reason: 'used' };
    if (!anyHolds(this.#state.forEndpoints(now), address)) return this.#wait(now, address);
    return this.#use(address, { name: '', isFixed });
  }

  #wait(now: number, address?: bigint): Taking {
    if (address !== undefined) this.#demand.needAddress(address);
    else this.#demand.needMore(now, 'empty');
    this.#run(now);
    return { reason: 'wait' };
  }

  /** Records an address that a container has, although this pool may not have allocated it. */
  noteInUse(address: bigint, holder?: Holder): void {
    if (this.space.isUsed(address) || this.space.reclaimed.has(address)) return;
    this.space.use(address, holder);
    this.#regaining.compareAgain();
    this.#state.touch();
  }

  /** Takes on the containers of a pool whose network has merged into this one's. */
  mergeFrom(twin: RangePool): void {
    const { used, reclaimed, holders } = twin.space;
    for (const address of [...used, ...reclaimed])
      if (holds(this.options.subnet, address)) this.noteInUse(address, holders.now.get(address));
    const docker = twin.#state.allocation.docker[0] ?? twin.#state.closed.formerDocker;
    if (docker !== undefined && isInside(docker, this.#state.shared))
      this.#state.closed.formerDocker ??= docker;
    this.#state.touch();
  }

  /** Makes the next `flush` save. Call it after a change of anything that is saved with the state. */
  markUnsaved(): void {
    this.#state.changes.isDirty = true;
  }

  /** Discards this host's allocation, because the other hosts have freed it. */
  giveUp(now: number): void {
    this.#state.reset(now, 'taken-over', 'the cluster');
  }

  /** Call if the host that admits this one reports the pool. */
  expect(lineage: Lineage): void {
    if (this.#state.hasAllocation) return;
    this.#state.closed.expected = lineage;
    this.#state.touch();
  }

  stopAsking(): void {
    this.#demand.stop();
    this.#state.changes.note();
  }

  release(address: bigint): boolean {
    const isUsed = this.space.release(address);
    if (isUsed) this.#state.changes.isDirty = true;
    return isUsed;
  }

  /**
   * Reserves a block for Docker's own IPAM, with 2^bits addresses if possible and 2^atLeast at least. Later
   * calls return the same block. If the result is undefined, call again after each change, because other
   * hosts may give one.
   */
  dockerBlock(now: number, bits: number, atLeast: number): Block | undefined {
    const [known] = this.#state.allocation.docker;
    if (known !== undefined) return this.mayHandOut(now, known.base) ? known : undefined;
    // Docker 20.10 cannot allocate from a range that contains the last address of a /64.
    const { subnet } = this.options;
    const unusable = subnet.bits < 64 ? [] : [{ base: endOf(subnet) - 1n, bits: 0 }];
    const block = shareFirst(this.#state, without(this.#state.forEndpoints(now), unusable))
      .flatMap((part) => [without(part, this.#state.inherited), part])
      .map((part) => this.space.largestFree(part, bits))
      .find((each) => each !== undefined && each.bits >= atLeast);
    if (block === undefined) {
      this.#demand.needMore(now, 'low', bits);
      this.#run(now);
      return undefined;
    }
    if (!this.#state.fits({ docker: [block] })) return undefined;
    this.#state.change({ docker: [block] });
    this.#run(now);
    return block;
  }

  /** Takes over the allocation of a host that is permanently gone, at an operator's request. */
  reclaim(now: number, host: string): ReclaimAnswer {
    const replica = this.#state.replicas.get(host);
    const theirs = this.#state.peers.get(host)?.allocation;
    const leaseless = this.#state.closed.members && this.reclaimable(host);
    if (leaseless !== undefined) return this.#reclaimLeaseless(now, host, leaseless);
    if (replica === undefined)
      return { done: false, reason: 'not-our-replica', backupHost: theirs?.allocation.backupHosts[0]?.name };
    // A host that was reset no longer uses the incarnation that is taken over.
    const isAlive = this.#alive.has(host) && theirs?.incarnation !== 0;
    if (isAlive || now < (this.#state.lease.lastSeenMs.get(host) ?? now) + SILENT_MS)
      return { done: false, reason: 'alive' };
    if (!replica.isReclaimRequested) this.#state.touch();
    replica.isReclaimRequested = true;
    this.#run(now);
    if (!this.#state.replicas.has(host)) return { done: true };
    if (needsObserver(replica) || this.#state.isValid(now)) return { done: false, reason: 'waiting' };
    const newer = findNewerClaim(this.#state, host, replica);
    if (newer !== undefined) return { done: false, reason: 'not-our-replica', backupHost: newer };
    return { done: false, reason: 'not-ready' };
  }

  /** Whether `reclaim` can take over a host with a lease although no backup host answers this one. */
  mayReclaimAlone(host: string): boolean {
    const replica = this.#state.replicas.get(host);
    return replica !== undefined && !needsObserver(replica) && isReclaimable(this.#state, host, replica);
  }

  /**
   * The last known allocation of a host without a lease, from this host's replica or from the host's record.
   */
  reclaimable(host: string): Pick<AllocationRecord, 'incarnation' | 'allocation'> | undefined {
    const state = this.#state;
    const replica = state.replicas.get(host);
    if (replica !== undefined) return replica.ownerKey === undefined ? undefined : replica;
    const isMeant = ({ name, record }: Owned): boolean =>
      name === host &&
      record.isLeaseless === true &&
      !isEmpty(record) &&
      !state.mayHaveEnded(record.incarnation);
    const unowned = state.unowned();
    const former = [...state.formerRecords.values()].filter(
      ({ record }) => state.sharesLineage(record) && intersect(record.allocation.own, unowned).length > 0,
    );
    return [...former, ...state.others()].find(isMeant)?.record;
  }

  #reclaimLeaseless(
    now: number,
    host: string,
    left: Pick<AllocationRecord, 'incarnation' | 'allocation'>,
  ): ReclaimAnswer {
    const state = this.#state;
    const isCurrent = state.peers.get(host)?.allocation?.incarnation === left.incarnation;
    if (isCurrent && this.#alive.has(host)) return { done: false, reason: 'alive' };
    const backupHost = left.allocation.backupHosts.find(
      ({ name }) => name !== state.self && this.#alive.has(name),
    );
    if (backupHost !== undefined && state.isReplicated(host))
      return { done: false, reason: 'not-our-replica', backupHost: backupHost.name };
    if (!state.isValid(now) || !takeOverLeaseless(now, state, host, left, !isCurrent))
      return { done: false, reason: 'not-ready' };
    this.#run(now);
    return { done: true };
  }

  /**
   * Frees the allocations of the hosts that an operator has removed, as far as this host is responsible. Call
   * it every few seconds with all of them.
   */
  freeRemoved(now: number, hosts: readonly RemovedOwner[]): void {
    const state = this.#state;
    // If a name was reinstalled, only the old installation's allocation may be freed. Leave the name alone
    // once the new installation has a block, even one that it has not announced yet.
    const isFormer = (name: string): boolean =>
      state.peers.get(name)?.allocation?.incarnation === 0 &&
      state.replicas.get(name)?.isRegistered !== false;
    const removed = hosts.filter(({ name, hasNewKey }) => !hasNewKey || isFormer(name));
    state.lease.removed = new Set(removed.map(({ name }) => name));
    const { members } = state.closed;
    const hasCensus = members !== undefined && state.olderHosts().length === 0;
    for (const { name, isCreator } of hasCensus ? hosts : [])
      if (isCreator) this.#closedPool.takeOverSoleOwner(now, name, this.#alive);
    for (const { name, isCreator } of removed) {
      // If the configuration lets hosts create the pool, `Creation` does it. Otherwise exactly one host must.
      if (forgetUnsharedPool(state, name) && isCreator && !this.options.mayCreate) this.create(now);
      // An observer keeps its promised replica after the takeover, so that replica needs no further request.
      const replica = state.replicas.get(name);
      const isLeaseless = members !== undefined && replica?.ownerKey !== undefined;
      if (replica?.isPromised === false && !isLeaseless) this.reclaim(now, name);
    }
    if (hasCensus) return;
    const root = this.#orphans.run(
      now,
      new Map(hosts.map(({ name, hasNewKey }) => [name, hasNewKey])),
      this.#alive,
    );
    if (!this.options.mayCreate && hosts.some(({ name, isCreator }) => isCreator && name === root))
      this.create(now);
  }

  /** Cancels a takeover request that did not succeed. */
  cancelReclaim(host: string): void {
    const replica = this.#state.replicas.get(host);
    if (replica?.isReclaimRequested !== true) return;
    replica.isReclaimRequested = false;
    this.#state.touch();
  }

  /**
   * Call after the machine was suspended. Our allocation may have been taken over meanwhile, so nothing is
   * allocated until a backup host answers or the saved lease is resumed.
   */
  invalidateLease(now: number): void {
    this.#resumption.restart(now);
    this.#closedPool.wake(now);
    this.#state.invalidateLease(now);
    this.#run(now);
  }

  /** After a restore, other hosts may know a later session of this host, and then ignore its records. */
  raiseSession(now: number, session: number): void {
    if (session <= this.#state.session) return;
    this.#state.session = session;
    this.#state.touch();
    this.#run(now);
  }

  // Internal

  #handleAsk(now: number, from: string, ask: Ask): void {
    const owner = { state: this.#state, space: this.space, alive: this.#alive };
    const { rev } = this.#state.allocation;
    const reason = answerAsk(now, owner, from, ask);
    if (this.#state.allocation.rev !== rev) this.#demand.countSoon();
    if (reason === undefined) {
      if (ask.address !== undefined && ask.bits === undefined && this.#state.allocation.rev !== rev)
        this.space.noteStatic(ask.address);
      return;
    }
    const { pool, session } = ask;
    this.#messages.push({ to: from, bytes: encodeRefuse({ kind: 'refuse', pool, session, reason }) });
  }

  #run(now: number): void {
    const state = this.#state;
    this.#nowMs = now;
    this.#createDeferred(now);
    for (let round = 0; round < ROUNDS_MAX; round++) {
      const { version } = state.changes;
      const { members } = state.closed;
      yieldToEarlierPool(now, state);
      resetIfTakenOver(now, state);
      followRenames(now, state, this.#alive);
      restoreOrAcceptRange(now, state);
      this.#creation.createIfNone(now, state, this.#alive);
      if (members === undefined) returnToLease(now, state, this.#alive);
      else this.#closedPool.run(now, members, this.#alive);
      releaseOwners(state);
      handleBackupAnswers(now, state);
      replaceBackupHosts(now, state);
      updateReplicas(now, state);
      settleTransfers(state);
      acceptTransfers(state);
      forgetAccepted(state);
      chooseBackupHosts(now, state, this.#alive);
      takeOver(now, state, this.#alive);
      yieldToPartner(state);
      yieldUnverified(state);
      if (state.changes.version === version) break;
    }
    beat(now, state);
    this.#resumption.run(now, this.#alive);
    this.#regaining.update(now);
    // A donor serves one request of a host at a time, and a container that waits for its address goes first.
    const request =
      this.#demand.poll(now, this.#alive) ??
      (this.#demand.awaitsAnswer ? undefined : this.#regaining.poll(now, this.#alive)) ??
      this.#askForReserve(now);
    const asks = this.#closedPool.overlaps.takeQueries();
    if (request !== undefined) asks.push(request);
    for (const { to, ask } of asks) this.#messages.push({ to, bytes: encodeAsk(ask, this.options.family) });
    this.#ranVersion = state.changes.version;
  }

  /** The members ignore a revoked host, so they learn of its network only when the revocation is undone. */
  #createDeferred(now: number): void {
    const { closed, self, peers } = this.#state;
    if (!this.#isCreationDeferred || closed.members?.has(self) !== true) return;

    this.#isCreationDeferred = false;
    const hasPool = [...peers.values()].some(({ allocation }) => (allocation?.incarnation ?? 0) !== 0);
    if (!hasPool) this.createNew(now);
  }

  #askForReserve(now: number): { readonly to: string; readonly ask: Ask } | undefined {
    const {
      session,
      incarnation,
      allocation,
      closed: { members },
    } = this.#state;
    const isUser = this.space.used.size + allocation.docker.length > 0;
    const request = members && this.#closedPool.pollReserve(now, members, this.#alive, isUser);
    if (request === undefined) return undefined;
    const { to, bits } = request;
    const ask: Ask = { kind: 'ask', pool: this.options.pool, session, incarnation, address: undefined };
    return { to, ask: bits === undefined ? ask : { ...ask, bits } };
  }

  // Output

  /** Saves the state if it has changed, then returns the records to write. */
  flush(now: number, save: (saved: SavedPool) => void): RecordWrite[] {
    const state = this.#state;
    if (state.changes.version !== this.#ranVersion) this.#run(now);
    this.#demand.count(now);
    if (state.changes.version !== this.#ranVersion) this.#run(now);
    this.#flushedVersion = state.changes.version;
    if (state.changes.isDirty) {
      save(state.saved());
      state.changes.isDirty = false;
    }
    if (state.changes.version === this.#publishedVersion) return [];
    this.#publishedVersion = state.changes.version;
    return this.#publication.take(now);
  }

  pollMessage(): { readonly to: string; readonly bytes: Uint8Array } | undefined {
    return this.#messages.shift();
  }

  pollEvent(): PoolEvent | undefined {
    return this.#state.events.shift();
  }

  // Readers

  /** Whether this host neither waits for another host, nor owes one a response. */
  isBystander(now: number): boolean {
    const { closed, allocation, replicas } = this.#state;
    const isBusy = this.#demand.isOpen || allocation.transfers.length + replicas.size > 0;
    return closed.isLeaseless && this.#state.isValid(now) && !isBusy;
  }

  isAlive(host: string): boolean {
    return this.#alive.has(host);
  }

  /** Whether this host may allocate the address now. */
  mayHandOut(now: number, address: bigint): boolean {
    return anyHolds(this.#state.usable(now), address);
  }

  usable(now: number): readonly Block[] {
    return this.#state.usable(now);
  }

  /** Free addresses for endpoints. */
  free(now: number): bigint {
    return this.space.count(this.#state.forEndpoints(now));
  }

  /**
   * Why this host cannot resume its saved lease, or undefined if it has. Call only while it has no valid
   * lease.
   */
  obstacle(now: number): Obstacle | undefined {
    return now < this.#state.lease.resumedUntilMs ? undefined : this.#resumption.obstacle(now, this.#alive);
  }

  /** The hosts for which this host publishes a replica record. */
  get answered(): Iterable<string> {
    return this.#publication.answered;
  }

  /** The members whose records this host needs before it creates the pool. */
  get awaited(): string[] {
    return this.#creation.awaited(this.#state, this.#alive);
  }

  get view(): PoolView {
    return this.#state;
  }

  /** Why the hosts that were asked most recently gave no block. */
  get refusals(): ReadonlyMap<string, Refusal | 'silent'> {
    return this.#demand.refusals;
  }
}

/**
 * Detects records that arrive out of order. The session grows with each start, and the heartbeat and the
 * revision grow within a session.
 */
function isOlderRecord(record: AllocationRecord, known: AllocationRecord | undefined): boolean {
  if (known === undefined || record.session > known.session) return false;
  if (record.session < known.session || record.beat < known.beat) return true;
  return record.beat === known.beat && record.allocation.rev < known.allocation.rev;
}

function isWithin({ allocation }: AllocationRecord, subnet: Block): boolean {
  const blocks = [...allocation.own, ...allocation.docker, ...allocation.transfers.map(({ block }) => block)];
  return blocks.every((block) => isInside(block, subnet));
}
