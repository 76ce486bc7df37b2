/**
 * Decides when a backup host takes over an allocation that has a lease.
 *
 * - An allocation is taken over when its owner has been silent for longer than its lease.
 * - The root is taken over by its successor, but only after the observer has promised not to renew the root's
 *   lease again. The successor uses the newer of their two replicas. removed-root.ts has the exception.
 */
import { isSameBackupHost } from '../allocation.ts';
import type { Allocation, BackupHost } from '../allocation.ts';
import { intersect, merge } from '../block.ts';
import { takeOverAllocation } from '../replication/replicas.ts';
import type { PoolState } from '../state/pool-state.ts';
import type { Replica } from '../state/saved.ts';
import { absentPartner } from './removed-root.ts';

/** An operator can request a takeover only after the host has been silent for this long. */
export const SILENT_MS = 10_000;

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
    learnFromObserver(now, state, name, replica);
    if (needsObserver(replica)) {
      takeOverRoot(now, state, name, replica);
      const partner = state.replicas.has(name) ? absentPartner(now, state, name, replica, alive) : undefined;
      if (partner === undefined || findNewerClaim(state, name, replica) !== undefined) continue;
      takeOverAllocation(now, state, { name, ...replica }, replica.allocation, true);
      if (!state.replicas.has(name)) state.lease.absentPartner = partner;
    } else if (
      isDue(now, state, name, replica) &&
      !isSuperseded(state, name, replica) &&
      (state.isValid(now) || (replica.isReclaimRequested && isReclaimable(state, name, replica)))
    )
      takeOverAllocation(now, state, { name, ...replica }, replica.allocation);
  }
}

/** Whether the replica is that of a root with a successor and an observer. */
export const needsObserver = ({ allocation }: Replica): boolean =>
  allocation.isRoot && allocation.backupHosts.length === 2;

/**
 * A successor may have missed the revision in which the root chose its observer. After its promise, that
 * observer waits for the successor. So the successor stores the observer's copy like a late record of the
 * root.
 */
function learnFromObserver(now: number, state: PoolState, name: string, replica: Replica): void {
  if (!replica.allocation.isRoot || replica.isPromised || replica.ownerKey !== undefined) return;
  for (const observer of state.peers.keys()) {
    const answer = state.answerOf(observer, name);
    if (answer?.status !== 'promised' || answer.incarnation !== replica.incarnation) continue;
    const { allocation: copy, backupHost } = answer;
    const namesUs = ({ backupHosts }: Allocation): boolean =>
      isPair(backupHosts, state.asBackupHost, backupHost);
    if (copy === undefined || copy.rev <= replica.allocation.rev) continue;
    if (!namesUs(copy) || namesUs(replica.allocation)) continue;

    replica.allocation = copy;
    state.lease.lastSeenMs.set(name, now);
    state.touch();
  }
}

function isDue(now: number, state: PoolState, name: string, replica: Replica): boolean {
  if (replica.hasEnded || replica.isReclaimRequested) return true;
  const endsBySilence = !replica.allocation.isRoot && replica.ownerKey === undefined;
  return endsBySilence && isSilent(now, state, name);
}

/**
 * Whether another host seems to have taken over the ended allocation in a replica. After a restart, an
 * outdated record can bring such a replica back. A host with a lease learns of the takeover before its lease
 * is valid again, but a host without one needs this check.
 */
function isSuperseded(state: PoolState, name: string, replica: Replica): boolean {
  if (!state.closed.isLeaseless || !replica.hasEnded) return false;
  const ownedNow = state.peers.get(name)?.allocation?.allocation.own ?? [];
  return state.mayHaveEnded(replica.incarnation) || intersect(ownedNow, replica.allocation.own).length > 0;
}

/**
 * Whether an operator's request allows a takeover although this host has no valid lease. That is needed when
 * the missing host is our only backup host and one of us is the root, because nobody else can renew our
 * lease. The same holds until a second backup host is settled. The takeover is refused if a third host claims
 * any of the blocks.
 */
export function isReclaimable(state: PoolState, name: string, replica: Replica): boolean {
  const { backupHosts, isRoot } = state.allocation;
  const isMissing = ({ incarnation }: BackupHost): boolean => incarnation === replica.incarnation;
  const isNeeded = state.isSettled
    ? backupHosts.every(isMissing)
    : state.lease.wasUnbound && backupHosts.some(isMissing);
  const hasRoot = replica.allocation.isRoot || isRoot;
  return hasRoot && isNeeded && findNewerClaim(state, name, replica) === undefined;
}

/**
 * Returns a host that claims blocks of this replica or of our own allocation, which shows that our copy is
 * outdated.
 */
export function findNewerClaim(state: PoolState, name: string, { allocation }: Replica): string | undefined {
  const ours = [...allocation.own, ...state.allocation.own];
  for (const [other, { allocation: record }] of state.peers) {
    if (other === name || record === undefined || !state.sharesLineage(record)) continue;
    // A first block returns to this host if its receiver stays silent.
    const offered = state.allocation.transfers
      .filter(({ isFirst, incarnation }) => isFirst && incarnation !== record.incarnation)
      .map(({ block }) => block);
    const theirs = [...record.allocation.own, ...record.allocation.transfers.map(({ block }) => block)];
    if (intersect(theirs, merge([...ours, ...offered])).length > 0) return other;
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
