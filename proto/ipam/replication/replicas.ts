/**
 * The backup host's side of replication: keeps replicas of other hosts' allocations, and takes over those of
 * hosts that are gone. backup-hosts.ts is the owner's side.
 *
 * - A replica is updated from its owner's record, and only from the latest session.
 * - A host that names this one as its backup host gets a replica, unless its incarnation was taken over.
 *   After a disk loss, this host first restores its own allocation, which lists the incarnations that it had
 *   taken over.
 */
import { inherit, isBackupHost, isSameBackupHost } from '../allocation.ts';
import type { Allocation, AllocationRecord, BackupHost, Lineage, ReplicaRecord } from '../allocation.ts';
import { isInside } from '../block.ts';
import type { PoolState } from '../state/pool-state.ts';
import type { Replica } from '../state/saved.ts';
import { newOwnerOf } from './backup-hosts.ts';

/** Far more hosts than a pool is expected to have. */
const REPLICAS_MAX = 1_024;

export function updateReplicas(now: number, state: PoolState): void {
  for (const [name, { incarnation, isPromised, hasEnded, allocation, ownerKey }] of state.replicas) {
    // An observer keeps its promise after the takeover, because the old root may return without knowing of
    // it.
    if ((isPromised && !hasEnded) || newOwnerOf(state, incarnation) === undefined) continue;
    if (ownerKey === undefined && state.closed.members !== undefined) keepTakeovers(state, allocation);
    drop(state, name);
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

/**
 * Lists the takeovers in a replica that no other host lists. In a closed cluster, a host without the replica
 * may take its owner over (transition.ts). The hosts that this owner had taken over must still learn of that,
 * or they return with blocks that they have lost.
 */
function keepTakeovers(state: PoolState, replica: Allocation): void {
  const listed = state.allocation.takenOver;
  const unlisted = replica.takenOver.filter(
    (each) => each !== state.incarnation && !listed.includes(each) && newOwnerOf(state, each) === undefined,
  );
  const takenOver = [...listed, ...unlisted];
  if (unlisted.length > 0 && state.fits({ takenOver })) state.change({ takenOver });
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
    const hasOurFormerName = allocation.backupHosts.some((each) =>
      isSameBackupHost({ ...each, name: state.self }, state.asBackupHost),
    );
    if (hasOurFormerName && record.isLeaseless !== true) return;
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
  if (isBackupHostOfOurs && !isOurRoot && !state.mayDropTo(backupHosts)) return;
  const transfers = state.allocation.transfers.filter(
    (transfer) => !(transfer.isFirst && transfer.incarnation === incarnation),
  );
  // In a closed cluster, a receiver may have forgotten that it accepted a transfer, so it must not get the
  // offer again. A census finds the blocks that did not arrive.
  const offers = allocation.transfers.filter(({ isFirst }) => isFirst || state.closed.members === undefined);
  const next = inherit({ ...state.allocation, transfers }, incarnation, { ...allocation, transfers: offers });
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

/**
 * An answer without a replica. The author's incarnation is 0, so that it is not mistaken for that of a backup
 * host.
 */
export function bareAnswer(
  { self }: PoolState,
  owner: string,
  { session, incarnation, beat }: AllocationRecord,
  lineage: Lineage,
): ReplicaRecord {
  const backupHost = { name: self, incarnation: 0, storeId: 0 };
  const replica = { isReclaimRequested: false, rev: 0, allocation: undefined };
  return { owner, status: 'stored', session, incarnation, lineage, backupHost, beat, ...replica };
}
