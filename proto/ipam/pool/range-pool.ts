/**
 * IPAM without a coordinator. At any time, at most one host may allocate a given address of a subnet.
 *
 * Terms:
 *
 * - Pool: one subnet of one network. Block: an aligned prefix within the pool.
 * - Allocation: the blocks that one host owns. Only that host changes it, and each change has a new revision.
 * - Backup host: a host that stores a copy of another host's allocation. The copy is the replica, and the
 *   backup host's replica record is its answer to the owner.
 * - Committed: a revision is committed once its backup host has it on disk, or at once without a backup host.
 *   Hosts act only on committed revisions, so a replica shows every block that its owner has given away.
 * - Member: a host that may keep an allocation, however long it is silent.
 * - Takeover: a host adds the blocks of a host that is gone to its own allocation.
 * - Incarnation: a random ID of one allocation, from its start until it is taken over.
 *   It survives restarts, and has nothing to do with SWIM's incarnation numbers.
 * - Session: a number that grows with each start of a host, so that messages for an earlier run can be
 *   ignored.
 * - Lineage: when and by which host the pool was created.
 *
 * The directories, lowest first:
 *
 * - The files of ipam/ itself have the values and their encodings.
 * - state/ has this host's state, and the read-only view of it.
 * - replication/ copies allocations to backup hosts, and moves blocks between allocations.
 * - rules/ decides which blocks a host owns.
 * - pool/ drives these rules, and requests and allocates addresses.
 *
 * The steps are:
 *
 * 1. One host creates the pool and owns the whole subnet (creation.ts). Every other member starts an empty
 *    allocation (independence.ts).
 * 2. A host that needs addresses asks the host with the most free space (demand.ts, asking.ts).
 * 3. That host, the donor, transfers a block (answering.ts, transfers.ts).
 * 4. The receiver saves and publishes its allocation (publication.ts), and allocates addresses from its
 *    blocks (space.ts).
 * 5. When the host is removed, its backup host or a census frees its blocks (removals.ts, census.ts).
 *
 * Hosts that start alone with the same configuration create separate pools. When they meet, the pool with the
 * later lineage is discarded (backup-hosts.ts).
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
import type { PoolEvent } from '../events.ts';
import type { Askers, Holder } from '../holders.ts';
import type { Members } from '../members.ts';
import { decodeAllocationRecord, decodeReplicaRecord, hasLease } from '../records.ts';
import {
  handleBackupAnswer,
  passReplicatedSession,
  resetIfTakenOver,
  yieldToEarlierPool,
} from '../replication/backup-hosts.ts';
import { updateReplicas } from '../replication/replicas.ts';
import { acceptTransfers, forgetAccepted, settleTransfers } from '../replication/transfers.ts';
import { releaseOwners } from '../rules/independence.ts';
import { Regaining } from '../rules/regaining.ts';
import { takeOver } from '../rules/removals.ts';
import { Rules } from '../rules/rules.ts';
import { shareFirst } from '../rules/twins.ts';
import { Space } from '../space.ts';
import { PoolState } from '../state/pool-state.ts';
import type { Peer } from '../state/pool-state.ts';
import type { SavedPool } from '../state/saved.ts';
import type { PoolView } from '../state/view.ts';
import { answerAsk } from './answering.ts';
import { Creation } from './creation.ts';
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

export type ReclaimAnswer =
  | { readonly done: true }
  | { readonly done: false; readonly reason: 'not-our-replica'; readonly backupHost: string | undefined }
  | { readonly done: false; readonly reason: 'alive' | 'not-ready' };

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
  readonly #rules: Rules;
  readonly #regaining: Regaining;
  /** Until 0.10.0: the hosts of 0.8.0 whose records are ignored, because they lease their blocks. */
  readonly #withLease = new Set<string>();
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
    this.#rules = new Rules(now, this.#state, options.hasTwin ?? (() => false));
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
    if (hasLease(bytes)) return void this.#withLease.add(owner);
    this.#withLease.delete(owner);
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
    const { peers, members } = this.#state;
    if (!members.has(name)) return undefined;
    let peer = peers.get(name);
    if (peer === undefined && peers.size < PEERS_MAX) {
      peer = { allocation: undefined, replicas: new Map() };
      peers.set(name, peer);
    }
    return peer;
  }

  /**
   * Call it before all other inputs. Records of other hosts are ignored, so pass them again after a change.
   */
  setMembers(members: Members): void {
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
    if (message.kind === 'ask') this.#handleAsk(from, message);
    else if (message.session === this.#state.session) this.#demand.refused(now, from, message.reason);
    else {
      this.#regaining.refused(now, from, message);
      this.#rules.overlaps.refused(from, message);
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
    let next = this.#nowMs + REST_MS;
    // Overdue work that could not be done waits for the next input.
    const consider = (atMs: number): void => {
      if (atMs > this.#nowMs && atMs < next) next = atMs;
    };
    consider(this.#demand.nextDeadline());
    consider(this.#creation.nextDeadline());
    this.#rules.deadlines().forEach(consider);
    this.#regaining.deadlines().forEach(consider);
    return next;
  }

  // Commands

  /**
   * Creates the pool of a network that this host has just created or renumbered, so that no earlier pool can
   * exist. `former` is the lineage of the network's former subnet.
   */
  createNew(now: number, former?: Lineage): void {
    const state = this.#state;
    const { members } = state;
    if (state.hasAllocation) return;
    this.#isCreationDeferred = former === undefined && !members.has(state.self);
    if (!members.has(state.self)) return;
    // Other members still announce the former lineage under the same key, and the earlier lineage wins.
    state.create(former === undefined ? this.options.wall() : Math.max(0, former.atMs - 1));
    this.#rules.twins.begin(now, members);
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
    const blocks = this.#state.forEndpoints();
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
    if (this.space.used.size === 0) this.#state.changes.note();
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
    if (!anyHolds(this.#state.forEndpoints(), address)) return this.#wait(now, address);
    return this.#use(address, { name: '', isFixed });
  }

  #wait(now: number, address?: bigint): Taking {
    if (address !== undefined) this.#demand.needAddress(address);
    else this.#demand.needMore('empty');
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
    const docker = twin.#state.allocation.docker[0] ?? twin.#state.formerDocker;
    if (docker !== undefined && isInside(docker, this.#state.shared)) this.#state.formerDocker ??= docker;
    this.#state.touch();
  }

  /** Makes the next `flush` save. Call it after a change of anything that is saved with the state. */
  markUnsaved(): void {
    this.#state.changes.isDirty = true;
  }

  /** Discards this host's allocation, because the other hosts have freed it. */
  giveUp(): void {
    this.#state.reset('taken-over', 'the cluster');
  }

  /** Call if the host that admits this one reports the pool. */
  expect(lineage: Lineage): void {
    if (this.#state.hasAllocation) return;
    this.#state.expected = lineage;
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
    if (known !== undefined) return anyHolds(this.usable(), known.base) ? known : undefined;
    // Docker 20.10 cannot allocate from a range that contains the last address of a /64.
    const { subnet } = this.options;
    const unusable = subnet.bits < 64 ? [] : [{ base: endOf(subnet) - 1n, bits: 0 }];
    const block = shareFirst(this.#state, without(this.#state.forEndpoints(), unusable))
      .flatMap((part) => [this.space.outsideServices(part), part])
      .flatMap((part) => [without(part, this.#state.inherited), part])
      .map((part) => this.space.largestFree(part, bits))
      .find((each) => each !== undefined && each.bits >= atLeast);
    if (block === undefined) {
      this.#demand.needMore('low', bits);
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
    const state = this.#state;
    const theirs = state.peers.get(host)?.allocation;
    const left = this.reclaimable(host);
    if (left === undefined)
      return { done: false, reason: 'not-our-replica', backupHost: theirs?.allocation.backupHosts[0]?.name };
    const isCurrent = theirs?.incarnation === left.incarnation;
    if (isCurrent && this.#alive.has(host)) return { done: false, reason: 'alive' };

    const backupHost = left.allocation.backupHosts.find(
      ({ name }) => name !== state.self && this.#alive.has(name),
    );
    if (backupHost !== undefined && state.isReplicated(host))
      return { done: false, reason: 'not-our-replica', backupHost: backupHost.name };
    if (!state.isReady || !takeOver(now, state, host, left, !isCurrent))
      return { done: false, reason: 'not-ready' };
    this.#run(now);
    return { done: true };
  }

  /** The last known allocation of a host, from this host's replica or from the host's record. */
  reclaimable(host: string): Pick<AllocationRecord, 'incarnation' | 'allocation'> | undefined {
    const state = this.#state;
    const replica = state.replicas.get(host);
    if (replica !== undefined) return replica;
    const isMeant = ({ name, record }: Owned): boolean =>
      name === host && !isEmpty(record) && !state.mayHaveEnded(record.incarnation);
    const unowned = state.unowned();
    const former = [...state.formerRecords.values()].filter(
      ({ record }) => state.sharesLineage(record) && intersect(record.allocation.own, unowned).length > 0,
    );
    return [...former, ...state.others()].find(isMeant)?.record;
  }

  /** Call every few seconds for each host that an operator has removed on this host. */
  freeRemoved(now: number, host: string): void {
    this.#rules.takeOverSoleOwner(now, host, this.#alive);
  }

  /** Call after the machine was suspended, because our allocation may have been taken over meanwhile. */
  wake(now: number): void {
    this.#rules.wake(now);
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

  #handleAsk(from: string, ask: Ask): void {
    const owner = { state: this.#state, space: this.space, alive: this.#alive };
    const { rev } = this.#state.allocation;
    const reason = answerAsk(owner, from, ask);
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
      yieldToEarlierPool(state);
      resetIfTakenOver(state);
      passReplicatedSession(state);
      this.#creation.createIfNone(now, state, this.#alive);
      this.#rules.run(now, this.#alive);
      releaseOwners(state);
      handleBackupAnswer(state);
      updateReplicas(state);
      settleTransfers(state);
      acceptTransfers(state);
      forgetAccepted(state);
      if (state.changes.version === version) break;
    }
    this.#regaining.update();
    // A donor serves one request of a host at a time, and a container that waits for its address goes first.
    const request =
      this.#demand.poll(now, this.#alive) ??
      (this.#demand.awaitsAnswer ? undefined : this.#regaining.poll(now, this.#alive)) ??
      this.#askForReserve(now);
    const asks = this.#rules.overlaps.takeQueries();
    if (request !== undefined) asks.push(request);
    for (const { to, ask } of asks) this.#messages.push({ to, bytes: encodeAsk(ask, this.options.family) });
    this.#ranVersion = state.changes.version;
  }

  /** The members ignore a revoked host, so they learn of its network only when the revocation is undone. */
  #createDeferred(now: number): void {
    const { members, self, peers } = this.#state;
    if (!this.#isCreationDeferred || !members.has(self)) return;

    this.#isCreationDeferred = false;
    const hasPool = [...peers.values()].some(({ allocation }) => (allocation?.incarnation ?? 0) !== 0);
    if (!hasPool) this.createNew(now);
  }

  #askForReserve(now: number): { readonly to: string; readonly ask: Ask } | undefined {
    const { session, incarnation, allocation } = this.#state;
    const isUser = this.space.used.size + allocation.docker.length > 0;
    const request = this.#rules.pollReserve(now, this.#alive, isUser);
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
    return this.#publication.take();
  }

  pollMessage(): { readonly to: string; readonly bytes: Uint8Array } | undefined {
    return this.#messages.shift();
  }

  pollEvent(): PoolEvent | undefined {
    return this.#state.events.shift();
  }

  // Readers

  /** Whether this host neither waits for another host, nor owes one a response. */
  isBystander(): boolean {
    const { allocation, replicas } = this.#state;
    const isBusy = this.#demand.isOpen || allocation.transfers.length + replicas.size > 0;
    return this.#state.isReady && !isBusy;
  }

  isAlive(host: string): boolean {
    return this.#alive.has(host);
  }

  usable(): readonly Block[] {
    return this.#state.usable();
  }

  /** Free addresses for endpoints. */
  free(): bigint {
    return this.space.count(this.#state.forEndpoints());
  }

  /** Until 0.10.0: the live hosts with which this host exchanges no blocks, because they lease theirs. */
  get hostsWithLease(): string[] {
    return [...this.#withLease].filter((name) => this.#alive.has(name)).sort();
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
 * Detects records that arrive out of order. The session grows with each start, and the revision within it.
 */
function isOlderRecord(record: AllocationRecord, known: AllocationRecord | undefined): boolean {
  if (known === undefined || record.session > known.session) return false;
  return record.session < known.session || record.allocation.rev < known.allocation.rev;
}

function isWithin({ allocation }: AllocationRecord, subnet: Block): boolean {
  const blocks = [...allocation.own, ...allocation.docker, ...allocation.transfers.map(({ block }) => block)];
  return blocks.every((block) => isInside(block, subnet));
}
