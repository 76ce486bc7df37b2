/**
 * The owner's side of replication: handles the answers of this host's backup host. replicas.ts is the other
 * side.
 *
 * - An answer for our session and incarnation shows which revision is stored, and so commits that revision.
 * - If another host lists our incarnation as taken over, this host starts again without an allocation.
 */
import { isEarlier, isSameBackupHost } from '../allocation.ts';
import type { Lineage } from '../allocation.ts';
import type { PoolState } from '../state/pool-state.ts';

/** Discards our allocation if another host belongs to a pool that was created separately and earlier. */
export function yieldToEarlierPool(state: PoolState): void {
  for (const [name, { allocation }] of state.peers) {
    const theirs = allocation?.lineage;
    if (theirs === undefined || state.lineage === undefined || !isEarlier(theirs, state.lineage)) continue;
    state.reset('other-lineage', name);
  }
}

export function resetIfTakenOver(state: PoolState): void {
  const by = state.newOwners.get(state.incarnation);
  if (by !== undefined) state.reset('taken-over', by);
}

export function handleBackupAnswer(state: PoolState): void {
  const [backupHost] = state.allocation.backupHosts;
  const answer = backupHost && state.answerOf(backupHost.name, state.self);
  if (answer?.session !== state.session || answer.incarnation !== state.incarnation) return;
  if (!isSameBackupHost(answer.backupHost, backupHost!)) return;

  const { status, rev, allocation } = answer;
  if (status === 'stored' && rev === state.allocation.rev && !state.isCommitted) state.commit();
  // The replica is newer than our allocation after our state directory was restored from a backup.
  if (status === 'restore' && allocation !== undefined && allocation.rev > state.allocation.rev) {
    state.allocation = allocation;
    state.committedRev = 0;
    state.touch();
  }
}

/**
 * Session numbers start from the wall clock. If the clock went back and the disk is lost, ours is lower than
 * that of the replica, which the backup host would then keep.
 */
export function passReplicatedSession(state: PoolState): void {
  if (state.hasAllocation) return;
  for (const name of state.peers.keys()) {
    const session = state.answerOf(name, state.self)?.session ?? 0;
    if (session <= state.session) continue;
    state.session = session + 1;
    state.touch();
  }
}

export function earliestLineage({ peers }: PoolState): Lineage | undefined {
  let first: Lineage | undefined;
  for (const { allocation } of peers.values()) {
    const lineage = allocation?.lineage;
    if (lineage !== undefined && (first === undefined || isEarlier(lineage, first))) first = lineage;
  }
  return first;
}
