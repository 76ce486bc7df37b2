/**
 * The backup host's side of replication: keeps replicas of other hosts' allocations, and takes over those of
 * hosts that are gone. backup-hosts.ts is the owner's side.
 *
 * - A replica is updated from its owner's record, and only from the latest session.
 * - A host that names this one as its backup host gets a replica, unless its incarnation was taken over.
 *   After a disk loss, this host first restores its own allocation, which lists the incarnations that it had
 *   taken over.
 * - An allocation is taken over when its owner has been silent for longer than its lease.
 * - The root is taken over by its successor, but only after the observer has promised not to renew the root's
 *   lease again. The successor uses the newer of their two replicas. removed-root.ts has the exception.
 */
import { inherit, isBackupHost, isSameBackupHost } from './allocation.ts';
import type { Allocation, AllocationRecord, BackupHost } from './allocation.ts';
import { newOwnerOf } from './backup-hosts.ts';
import { intersect, isInside } from './block.ts';
import type { PoolState } from './pool-state.ts';
import { absentPartner } from './removed-root.ts';
import type { Replica } from './saved.ts';

/** An operator can request a takeover only after the host has been silent for this long. */
export const SILENT_MS = 10_000;
/** Far more hosts than a pool is expected to have. */
const REPLICAS_MAX = 1_024;

export function updateReplicas(now: number, state: PoolState): void {
  for (const [name, { incarnation, isPromised, hasEnded }] of state.replicas) {
    // An observer keeps its promise after the takeover, because the old root may return without knowing of
    // it.
    if ((!isPromised || hasEnded) && newOwnerOf(state, incarnation) !== undefined) drop(state, name);
  }
  for (const [name, { allocation: record }] of state.peers) {
    if (record === undefined || name === state.self) continue;
    const known = state.replicas.get(name);
    const hasNoLease = record.isLeaseless === true && known?.incarnation === record.incarnation;
    if (hasNoLease && known.ownerKey === undefined && record.allocation.rev > known.allocation.rev)
      drop(state, name);
    const replica = state.replicas.get(name);
    if (replica === undefined) addReplica(now, state, name, record);
    else if (record.session >= replica.session) receive(now, state, name, replica, record);
  }
}

function addReplica(now: number, state: PoolState, name: string, record: AllocationRecord): void {
  const { incarnation, session, beat, allocation } = record;
  if (incarnation === 0 || !state.hasAllocation || !state.sharesLineage(record)) return;
  if (!isBackupHost(allocation, state.asBackupHost) || state.isOver(record)) return;
  if (state.replicas.size >= REPLICAS_MAX || state.closed.hasReleased(name, record)) return;
  const ownerKey = record.isLeaseless && state.closed.members?.keys.get(name);
  if (record.isLeaseless === true && ownerKey === undefined) return;
  const flags = { isRegistered: true, isPromised: false, hasEnded: false, isReclaimRequested: false };
  const owner = ownerKey !== undefined && { ownerKey };
  state.replicas.set(name, { incarnation, session, beat, allocation, fromRev: 0, ...flags, ...owner });
  state.lease.lastSeenMs.set(name, now);
  state.touch();
}

function receive(
  now: number,
  state: PoolState,
  name: string,
  replica: Replica,
  record: AllocationRecord,
): void {
  const { incarnation, session, beat, allocation, committedRev } = record;
  if (incarnation !== 0 && !state.sharesLineage(record)) return;
  // Only a replica with a lease is restored or taken over when its owner starts again without its allocation.
  if (replica.ownerKey !== undefined && incarnation !== replica.incarnation) return;
  if (incarnation !== 0 && incarnation !== replica.incarnation) {
    if (!replica.hasEnded) state.touch();
    replica.hasEnded = true;
    return;
  }
  if (incarnation === replica.incarnation && !isBackupHost(allocation, state.asBackupHost)) {
    // The owner has replaced this host. Drop the replica once that change is committed, unless the record is
    // outdated.
    const isSince = session > replica.session || allocation.rev > replica.allocation.rev;
    if (isSince && committedRev >= allocation.rev) drop(state, name);
    return;
  }
  if (replica.isPromised) return;
  const isNewer = session > replica.session || beat > replica.beat || allocation.rev > replica.allocation.rev;
  if (!isNewer) return;
  state.lease.lastSeenMs.set(name, now);
  const isKeptOnDisk =
    session > replica.session || (incarnation !== 0 && allocation.rev > replica.allocation.rev);
  replica.session = session;
  replica.beat = beat;
  if (incarnation !== 0) {
    if (allocation.rev > replica.allocation.rev && record.isLeaseless !== true) delete replica.ownerKey;
    if (allocation.rev >= replica.allocation.rev) replica.allocation = allocation;
    if (!replica.isRegistered || isKeptOnDisk) state.touch();
    replica.isRegistered = true;
    replica.isReclaimRequested = false;
  } else if (isKeptOnDisk) state.touch();
  state.changes.note();
}

export function drop(state: PoolState, name: string): void {
  state.replicas.delete(name);
  state.lease.lastSeenMs.delete(name);
  state.touch();
}

/** Takes over the allocations of hosts that are gone. */
export function takeOver(now: number, state: PoolState, alive: ReadonlySet<string>): void {
  if (!state.hasAllocation) return;
  if (state.inherited.length > 0 && now >= state.inheritedMs + state.lease.patienceMs) {
    state.inherited = [];
    state.lease.unverified = [];
    state.lease.absentPartner = undefined;
    state.touch();
  }
  for (const [name, replica] of state.replicas) {
    if (
      replica.fromRev > state.committedRev &&
      !replica.isRegistered &&
      state.allocation.backupHosts.length > 0
    )
      continue;
    const { backupHosts, isRoot } = replica.allocation;
    if (isRoot && backupHosts.length === 2) {
      takeOverRoot(now, state, name, replica);
      const partner = state.replicas.has(name) ? absentPartner(now, state, name, replica, alive) : undefined;
      if (partner === undefined || findNewerClaim(state, name, replica) !== undefined) continue;
      takeOverAllocation(now, state, { name, ...replica }, replica.allocation, true);
      if (!state.replicas.has(name)) state.lease.absentPartner = partner;
    } else if (
      isDue(now, state, name, replica) &&
      (state.isValid(now) || isReclaimable(state, name, replica))
    )
      takeOverAllocation(now, state, { name, ...replica }, replica.allocation);
  }
}

function isDue(now: number, state: PoolState, name: string, replica: Replica): boolean {
  if (replica.hasEnded || replica.isReclaimRequested) return true;
  const endsBySilence = !replica.allocation.isRoot && replica.ownerKey === undefined;
  return endsBySilence && isSilent(now, state, name);
}

/**
 * Whether an operator's request allows a takeover although this host has no valid lease. That is needed when
 * the missing host is our only backup host and one of us is the root, because nobody else can renew our
 * lease. The same holds until a second backup host is settled. The takeover is refused if a third host claims
 * any of the blocks.
 */
function isReclaimable(state: PoolState, name: string, replica: Replica): boolean {
  const { backupHosts, isRoot } = state.allocation;
  const isMissing = ({ incarnation }: BackupHost): boolean => incarnation === replica.incarnation;
  const isNeeded = state.isSettled
    ? backupHosts.every(isMissing)
    : state.lease.wasUnbound && backupHosts.some(isMissing);
  const isMeant = replica.isReclaimRequested && (replica.allocation.isRoot || isRoot);
  return isMeant && isNeeded && findNewerClaim(state, name, replica) === undefined;
}

/**
 * Returns a host that claims blocks of this replica or of our own allocation, which shows that our copy is
 * outdated.
 */
export function findNewerClaim(state: PoolState, name: string, { allocation }: Replica): string | undefined {
  const ours = [...allocation.own, ...state.allocation.own];
  for (const [other, { allocation: record }] of state.peers) {
    if (other === name || record === undefined || !state.sharesLineage(record)) continue;
    const theirs = [...record.allocation.own, ...record.allocation.transfers.map(({ block }) => block)];
    if (intersect(theirs, ours).length > 0) return other;
  }
  return undefined;
}

const isSilent = (now: number, state: PoolState, name: string): boolean =>
  now >= (state.lease.lastSeenMs.get(name) ?? now) + state.lease.patienceMs;

/** Takes over the root: the observer promises, then the successor takes over. */
function takeOverRoot(now: number, state: PoolState, name: string, replica: Replica): void {
  const [successor, observer] = replica.allocation.backupHosts;
  const isSuccessor = isSameBackupHost(successor!, state.asBackupHost);
  const other = isSuccessor ? observer! : successor!;
  const answer = state.answerOf(other.name, name);
  const isTheirs =
    answer !== undefined &&
    answer.incarnation === replica.incarnation &&
    isSameBackupHost(answer.backupHost, other);
  if (!isSuccessor) {
    const isAsked =
      isTheirs && answer.isReclaimRequested && now >= (state.lease.lastSeenMs.get(name) ?? now) + SILENT_MS;
    if (replica.isPromised || !(replica.hasEnded || isAsked || isSilent(now, state, name))) return;
    replica.isPromised = true;
    return state.touch();
  }
  if (!(replica.hasEnded || replica.isReclaimRequested || isSilent(now, state, name))) return;
  if (!isTheirs || answer.status !== 'promised' || answer.allocation === undefined) return;
  // Both replicas must name this successor and this observer. Otherwise the promise may be to an earlier
  // successor.
  if (
    ![answer.allocation, replica.allocation].every((copy) => isPair(copy.backupHosts, successor!, observer!))
  )
    return;
  const allocation = answer.allocation.rev > replica.allocation.rev ? answer.allocation : replica.allocation;
  if (allocation.takenOver.includes(state.incarnation)) state.reset(now, 'taken-over', name);
  else takeOverAllocation(now, state, { name, ...replica }, allocation);
}

const isPair = (
  [first, second]: readonly BackupHost[],
  successor: BackupHost,
  observer: BackupHost,
): boolean =>
  first !== undefined &&
  second !== undefined &&
  isSameBackupHost(first, successor) &&
  isSameBackupHost(second, observer);

/**
 * Takes an allocation over, unless that is unsafe or does not fit. With `becomesRoot`, this host gives up its
 * own backup hosts.
 */
export function takeOverAllocation(
  now: number,
  state: PoolState,
  { name, incarnation }: Pick<BackupHost, 'name' | 'incarnation'>,
  allocation: Allocation,
  becomesRoot = false,
): void {
  const isOurRoot =
    becomesRoot ||
    (allocation.isRoot &&
      state.allocation.backupHosts.some((backupHost) => backupHost.incarnation === incarnation));
  if (allocation.isRoot && !isOurRoot && state.allocation.backupHosts.length > 0) return;
  const backupHosts = state.allocation.backupHosts.filter(
    (backupHost) => backupHost.incarnation !== incarnation,
  );
  const isBackupHostOfOurs = backupHosts.length < state.allocation.backupHosts.length;
  // An unbound root may drop its backup host. It must still be able to if that host died during a change.
  const mayDrop = state.lease.wasUnbound || state.canKeep(backupHosts);
  if (isBackupHostOfOurs && !isOurRoot && !mayDrop) return;
  const transfers = state.allocation.transfers.filter(
    (transfer) => !(transfer.isFirst && transfer.incarnation === incarnation),
  );
  const next = inherit({ ...state.allocation, transfers }, incarnation, allocation);
  const inside = next.own.every((block) => isInside(block, state.options.subnet));
  if (!inside || !state.fits(next)) return;
  if (state.replicas.get(name)?.incarnation === incarnation) drop(state, name);
  state.noteInherited(now, allocation.own);
  state.change({
    own: next.own,
    transfers: next.transfers,
    accepted: next.accepted,
    takenOver: next.takenOver,
  });
  if (isOurRoot) {
    state.allocation = { ...state.allocation, isRoot: true };
    state.setBackupHosts(now, [], []);
  } else if (isBackupHostOfOurs) {
    const retained = backupHosts.map((backupHost) => backupHost.name);
    state.setBackupHosts(now, backupHosts, retained);
  }
  state.events.push({ type: 'took-over', host: name, blocks: allocation.own });
}

/** The root chooses a successor among the hosts whose replicas it keeps, and an observer. */
export function chooseBackupHosts(now: number, state: PoolState, alive: ReadonlySet<string>): void {
  const { isRoot, backupHosts } = state.allocation;
  if (!state.hasAllocation || !isRoot || state.closed.isLeaseless || !state.isValid(now)) return;
  const [successor, observer] = backupHosts;
  const others = candidates(state, alive).filter(
    ({ name }) => name !== successor?.name && name !== observer?.name,
  );
  const newSuccessor = others.find(({ name }) => isOwnReplica(state, name));
  const [newObserver] = others;
  const choose = (first: BackupHost | undefined, second?: BackupHost): void => {
    const next = [first, second].filter((each) => each !== undefined);
    if (first !== undefined && next.length >= backupHosts.length) state.changeBackupHosts(now, next);
  };
  if (successor === undefined) return choose(newSuccessor);
  if (observer === undefined) {
    if (!state.isSettled) return;
    if (!isOwnReplica(state, successor.name)) return newSuccessor && choose(newSuccessor, successor);
    return newObserver && choose(successor, newObserver);
  }
  const [isSuccessorGood, isObserverGood] = [successor, observer].map((each) =>
    isServing(state, alive, each),
  );
  if (isSuccessorGood === true && isObserverGood !== true) {
    if (newObserver !== undefined) choose(successor, newObserver);
    else if (!state.isSettled || hasPromised(state, observer.name)) state.changeBackupHosts(now, [successor]);
  } else if (isSuccessorGood !== true && isObserverGood === true && newSuccessor !== undefined)
    choose(newSuccessor, observer);
}

/** The live hosts that can become backup hosts, sorted by name. */
function candidates(state: PoolState, alive: ReadonlySet<string>): BackupHost[] {
  const found: BackupHost[] = [];
  for (const [name, { allocation: record }] of state.peers) {
    if (name === state.self || !alive.has(name) || record === undefined || !state.sharesLineage(record))
      continue;
    if (hasPromised(state, name) || state.mayHaveEnded(record.incarnation)) continue;
    found.push({ name, incarnation: record.incarnation, storeId: record.storeId });
  }
  return found.sort((a, b) => (a.name < b.name ? -1 : 1));
}

function isOwnReplica(state: PoolState, name: string): boolean {
  const replica = state.replicas.get(name);
  const record = state.peers.get(name)?.allocation;
  if (
    replica === undefined ||
    record === undefined ||
    !replica.isRegistered ||
    replica.incarnation !== record.incarnation
  )
    return false;
  return isBackupHost(record.allocation, state.asBackupHost);
}

/**
 * Whether a backup host is alive, in the incarnation that our record names, and still answers our heartbeats.
 */
function isServing(state: PoolState, alive: ReadonlySet<string>, { name, incarnation }: BackupHost): boolean {
  return (
    alive.has(name) &&
    state.peers.get(name)?.allocation?.incarnation === incarnation &&
    !hasPromised(state, name)
  );
}

/** Whether that host has promised our successor not to renew our lease again. */
function hasPromised(state: PoolState, name: string): boolean {
  const answer = state.answerOf(name, state.self);
  return answer?.status === 'promised' && answer.incarnation === state.incarnation;
}
