/**
 * Allocations without a lease. In a closed cluster, a host keeps its blocks for as long as it is a member, so
 * it needs no other host to allocate from them, or to receive more.
 *
 * - An independent host has no backup host, and commits its own changes. Only a census can free its blocks
 *   after its removal (census.ts). Permanent hosts and holders of the reserve are independent.
 * - Any other host names a backup host, and gives blocks away only with that host's commit. The replica is
 *   therefore safe to take over when the host is removed, even while other members are absent (removals.ts).
 *
 * A host leaves its backup host only if that is removed, or has released it. Otherwise an outdated replica
 * could be taken over. The same release ends the lease of an upgraded host. Hosts that use leases release
 * none.
 */
import { NO_ALLOCATION, isBackupHost, keepsReplicas } from '../allocation.ts';
import type { AllocationRecord, BackupHost, ReplicaRecord } from '../allocation.ts';
import type { Members } from '../members.ts';
import { earliestLineage } from '../replication/backup-hosts.ts';
import { bareAnswer, drop } from '../replication/replicas.ts';
import type { PoolState } from '../state/pool-state.ts';
import { richHosts } from './reserve.ts';

/**
 * Gives this host an empty allocation in the cluster's pool. It then receives its first block like any other.
 * Since every member stores the lineage, none creates the pool again while the owners are absent.
 */
export function joinPool(now: number, state: PoolState): void {
  const lineage = state.hasAllocation ? undefined : earliestLineage(state);
  if (lineage === undefined) return;
  state.adopt(now, state.random(), lineage, NO_ALLOCATION);
  becomeIndependent(state);
}

/** Continues without a lease and without backup hosts. */
export function becomeIndependent(state: PoolState): void {
  state.closed.isLeaseless = true;
  state.closed.wantsRelease = false;
  state.isSettled = true;
  state.lease.retained = [];
  state.lease.setSaved(undefined);
  state.change({ backupHosts: [] });
}

/** The owner's side: leaves or chooses a backup host. */
export function chooseIndependence(state: PoolState, members: Members, alive: ReadonlySet<string>): void {
  if (!state.hasAllocation) return;
  const { backupHosts, own } = state.allocation;
  if (backupHosts.length === 0 && !state.closed.isLeaseless) return becomeIndependent(state);
  const isDependent = state.closed.isLeaseless && own.length > 0 && !mustBeIndependent(state, members, alive);
  if (backupHosts.length === 0) {
    const chosen =
      isDependent && state.counted === state.closed.available ? bestBackupHost(state, alive) : undefined;
    if (chosen === undefined) return;
    state.isSettled = false;
    return state.change({ backupHosts: [chosen] });
  }
  // A root that only one of its backup hosts has released could not settle a change of them.
  const isOlder = ({ name }: BackupHost): boolean =>
    members.has(name) && state.peers.get(name)?.allocation?.role === undefined;
  const mayAsk = state.isSettled || backupHosts.length === 1 || !backupHosts.some(isOlder);
  state.closed.setWantsRelease(
    mayAsk && (!isDependent || backupHosts.some((each) => hasChanged(state, each))),
  );
  const hasReleased = ({ name }: BackupHost): boolean => {
    const answer = state.answerOf(name, state.self);
    if (answer?.isReleased !== true) return false;
    return answer.incarnation === state.incarnation && answer.rev === state.allocation.rev;
  };
  // The takeover of a settled root needs both of its backup hosts, so one release is enough.
  const isFree =
    backupHosts.every((each) => hasReleased(each) || !members.has(each.name)) ||
    (state.isSettled && backupHosts.some(hasReleased));
  if (isFree) becomeIndependent(state);
}

/** A backup host is independent itself, so that no hosts wait for each other in a census. */
function mustBeIndependent(state: PoolState, { role }: Members, alive: ReadonlySet<string>): boolean {
  if (role === 'permanent' || state.replicas.size > 0) return true;
  return role === 'node' && richHosts(state, alive).has(state.self);
}

/** Whether the backup host has lost the replica, or uses leases now. */
function hasChanged(state: PoolState, backupHost: BackupHost): boolean {
  const record = state.peers.get(backupHost.name)?.allocation;
  if (record === undefined) return false;
  return record.role === undefined || !keepsReplicas(backupHost, record);
}

/** The richest host is usually the donor, in whose allocation the blocks merge again after a takeover. */
function bestBackupHost(state: PoolState, alive: ReadonlySet<string>): BackupHost | undefined {
  const rich = richHosts(state, alive);
  const isSuitable = (name: string, { role, isLeaseless, allocation }: AllocationRecord): boolean =>
    isLeaseless === true &&
    allocation.backupHosts.length === 0 &&
    (role === 'permanent' || (role === 'node' && rich.has(name)));
  const [best] = state
    .others()
    .filter(({ name, record }) => alive.has(name) && isSuitable(name, record))
    .sort((a, b) => b.record.freeBits - a.record.freeBits || (a.name < b.name ? -1 : 1));
  return best && { name: best.name, incarnation: best.record.incarnation, storeId: best.record.storeId };
}

/**
 * The backup host's side: drops the replica, and stores the revision so that no older record brings it back.
 */
export function releaseOwners(state: PoolState): void {
  for (const [name, { allocation: record }] of state.peers) {
    if (record?.wantsRelease !== true || !namesAsBackupHost(record, state.self)) continue;
    // A lease may have ended in a takeover, which only the named incarnation of this host would know.
    const mayEndLease =
      state.closed.members !== undefined && isBackupHost(record.allocation, state.asBackupHost);
    if (record.isLeaseless !== true && !mayEndLease) continue;
    const { incarnation, allocation } = record;
    const replica = state.replicas.get(name);
    const isReplicated = replica?.incarnation === incarnation;
    if (isReplicated && (replica.isPromised || replica.allocation.rev > allocation.rev)) continue;
    if (state.hasEnded(incarnation) || state.closed.hasReleased(name, record)) continue;
    if (isReplicated) drop(state, name);
    state.closed.released.set(name, { incarnation, rev: allocation.rev });
    state.touch();
  }
}

const namesAsBackupHost = ({ allocation }: AllocationRecord, host: string): boolean =>
  allocation.backupHosts.some(({ name }) => name === host);

/** Tells an owner that it is released, for as long as its record names this host. */
export function releaseAnswer(state: PoolState, owner: string): ReplicaRecord | undefined {
  const record = state.peers.get(owner)?.allocation;
  if (record?.lineage === undefined || !namesAsBackupHost(record, state.self)) return undefined;
  if (!state.closed.hasReleased(owner, record)) return undefined;
  return {
    ...bareAnswer(state, owner, record, record.lineage),
    isReleased: true,
    rev: record.allocation.rev,
  };
}
