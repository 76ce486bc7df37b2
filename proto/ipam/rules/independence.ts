/**
 * Decides which hosts have a backup host. A host keeps its blocks for as long as it is a member, so it needs
 * no other host to allocate from them, or to receive more.
 *
 * - An independent host has no backup host, and commits its own changes. Only a census can free its blocks
 *   after its removal (census.ts). Permanent hosts and holders of the reserve are independent.
 * - Any other host names a backup host, and gives blocks away only with that host's commit. The replica is
 *   therefore safe to take over when the host is removed, even while other members are absent (removals.ts).
 *
 * A host leaves its backup host only if that is removed, or has released it. Otherwise an outdated replica
 * could be taken over.
 */
import { keepsReplicas } from '../allocation.ts';
import type { AllocationRecord, BackupHost, ReplicaRecord } from '../allocation.ts';
import { earliestLineage } from '../replication/backup-hosts.ts';
import { drop } from '../replication/replicas.ts';
import type { PoolState } from '../state/pool-state.ts';
import { richHosts } from './reserve.ts';

/**
 * Gives this host an empty allocation in the cluster's pool. It then receives its first block like any other.
 * Since every member stores the lineage, none creates the pool again while the owners are absent.
 */
export function joinPool(state: PoolState): void {
  const lineage = state.hasAllocation ? undefined : earliestLineage(state);
  if (lineage !== undefined) state.begin(lineage, []);
}

/** The owner's side: leaves or chooses a backup host. */
export function chooseIndependence(state: PoolState, alive: ReadonlySet<string>): void {
  const [backupHost] = state.allocation.backupHosts;
  const isDependent = state.allocation.own.length > 0 && !mustBeIndependent(state, alive);
  if (backupHost === undefined) {
    const isCounted = state.isReady && state.counted === state.available;
    const chosen = isDependent && isCounted ? bestBackupHost(state, alive) : undefined;
    state.setWantsRelease(false);
    if (chosen !== undefined) state.change({ backupHosts: [chosen] });
    return;
  }

  const record = state.peers.get(backupHost.name)?.allocation;
  const hasLostReplica = record !== undefined && !keepsReplicas(backupHost, record);
  state.setWantsRelease(!isDependent || hasLostReplica);

  const answer = state.answerOf(backupHost.name, state.self);
  const isReleased =
    answer?.isReleased === true &&
    answer.incarnation === state.incarnation &&
    answer.rev === state.allocation.rev;
  if (isReleased || !state.members.has(backupHost.name)) state.change({ backupHosts: [] });
}

/** A backup host is independent itself, so that no hosts wait for each other in a census. */
function mustBeIndependent(state: PoolState, alive: ReadonlySet<string>): boolean {
  const { role } = state.members;
  if (role === 'permanent' || state.replicas.size > 0) return true;
  return role === 'node' && richHosts(state, alive).has(state.self);
}

/** The richest host is usually the donor, in whose allocation the blocks merge again after a takeover. */
function bestBackupHost(state: PoolState, alive: ReadonlySet<string>): BackupHost | undefined {
  const rich = richHosts(state, alive);
  const isSuitable = (name: string, { role, allocation }: AllocationRecord): boolean =>
    allocation.backupHosts.length === 0 && (role === 'permanent' || (role === 'node' && rich.has(name)));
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
    const { incarnation, allocation } = record;
    const replica = state.replicas.get(name);
    const isReplicated = replica?.incarnation === incarnation;
    if (isReplicated && replica.allocation.rev > allocation.rev) continue;
    if (state.hasEnded(incarnation) || state.hasReleased(name, record)) continue;
    if (isReplicated) drop(state, name);
    state.released.set(name, { incarnation, rev: allocation.rev });
    state.touch();
  }
}

const namesAsBackupHost = ({ allocation }: AllocationRecord, host: string): boolean =>
  allocation.backupHosts.some(({ name }) => name === host);

/**
 * Tells an owner that it is released, for as long as its record names this host. The author's incarnation is
 * 0, so that the answer is not mistaken for that of a backup host.
 */
export function releaseAnswer(state: PoolState, owner: string): ReplicaRecord | undefined {
  const record = state.peers.get(owner)?.allocation;
  if (record?.lineage === undefined || !namesAsBackupHost(record, state.self)) return undefined;
  if (!state.hasReleased(owner, record)) return undefined;
  const { session, incarnation, lineage, allocation } = record;
  return {
    owner,
    status: 'stored',
    session,
    incarnation,
    lineage,
    backupHost: { name: state.self, incarnation: 0, storeId: 0 },
    isReleased: true,
    rev: allocation.rev,
    allocation: undefined,
  };
}
