/**
 * The backup host's side of replication: keeps replicas of other hosts' allocations. backup-hosts.ts is the
 * owner's side.
 *
 * - A host that names this one as its backup host gets a replica, unless its incarnation was taken over.
 * - A replica is updated from its owner's record, and only from the latest session.
 */
import { isBackupHost } from '../allocation.ts';
import type { AllocationRecord } from '../allocation.ts';
import type { PoolState } from '../state/pool-state.ts';
import type { Replica } from '../state/saved.ts';

/** Far more hosts than a pool is expected to have. */
const REPLICAS_MAX = 1_024;

export function updateReplicas(state: PoolState): void {
  for (const [name, { incarnation }] of state.replicas)
    if (state.newOwners.has(incarnation)) drop(state, name);

  for (const [name, { allocation: record }] of state.peers) {
    if (record === undefined || !state.sharesLineage(record)) continue;
    const replica = state.replicas.get(name);
    if (replica === undefined) addReplica(state, name, record);
    else if (record.incarnation === replica.incarnation && record.session >= replica.session)
      receive(state, name, replica, record);
  }
}

function addReplica(state: PoolState, name: string, record: AllocationRecord): void {
  const { incarnation, session, allocation } = record;
  if (!isBackupHost(allocation, state.asBackupHost) || state.hasEnded(incarnation)) return;
  if (state.replicas.size >= REPLICAS_MAX || state.hasReleased(name, record)) return;
  state.replicas.set(name, { incarnation, session, allocation, ownerKey: state.members.keys.get(name)! });
  state.touch();
}

function receive(state: PoolState, name: string, replica: Replica, record: AllocationRecord): void {
  const { session, allocation, committedRev } = record;
  if (session === replica.session && allocation.rev <= replica.allocation.rev) return;
  if (!isBackupHost(allocation, state.asBackupHost)) {
    // The owner has left this host.
    if (committedRev >= allocation.rev) drop(state, name);
    return;
  }

  replica.session = session;
  if (allocation.rev >= replica.allocation.rev) replica.allocation = allocation;
  state.touch();
}

export function drop(state: PoolState, name: string): void {
  state.replicas.delete(name);
  state.touch();
}
