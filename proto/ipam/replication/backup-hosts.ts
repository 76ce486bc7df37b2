/**
 * The owner's side of replication: handles the answers of this host's backup hosts. replicas.ts is the other
 * side.
 *
 * - An answer for our session and incarnation shows which revision is stored, and extends our lease from the
 *   time when we sent the heartbeat. After a change of backup hosts, all of them must store the new list.
 *   From then on, one answer is enough.
 * - If another host lists our incarnation as taken over, this host starts
 *   again without an allocation.
 */
import { isEarlier, isSameBackupHost } from '../allocation.ts';
import type { Allocation, BackupHost, Lineage, ReplicaRecord } from '../allocation.ts';
import type { PoolState } from '../state/pool-state.ts';

/** Discards our allocation if another host belongs to a pool that was created separately and earlier. */
export function yieldToEarlierPool(now: number, state: PoolState): void {
  for (const [name, { allocation }] of state.peers) {
    const theirs = allocation?.lineage;
    if (theirs === undefined || state.lineage === undefined || !isEarlier(theirs, state.lineage)) continue;
    state.reset(now, 'other-lineage', name);
  }
}

export function resetIfTakenOver(now: number, state: PoolState): void {
  const by = newOwnerOf(state, state.incarnation);
  if (by !== undefined) state.reset(now, 'taken-over', by);
}

/** The host that has taken over this incarnation, if the takeover is committed. */
export const newOwnerOf = (state: PoolState, incarnation: number): string | undefined =>
  state.newOwners.get(incarnation);

export function handleBackupAnswers(now: number, state: PoolState): void {
  const { backupHosts } = state.allocation;
  if (!state.hasAllocation || backupHosts.length === 0) return;
  const answers = backupHosts.flatMap((backupHost) => answerOf(state, backupHost) ?? []);
  restoreFromReplicas(now, state, answers);
  const good = answers.filter(({ status }) => status === 'stored');
  const { rev } = state.allocation;
  const have = good.filter((answer) => answer.rev === rev).length;
  if (have > 0 && have === backupHosts.length && !state.isSettled) {
    state.isSettled = true;
    state.touch();
  }
  if (have > 0 && state.isSettled && state.committedRev !== rev) state.commit();
  for (const answer of good) {
    if (answer.beat !== state.lease.beat) continue;
    if (!state.isSettled && !state.lease.retained.includes(answer.backupHost.name)) continue;
    extendLease(state);
  }
}

function extendLease(state: PoolState): void {
  const until = state.lease.beatSentMs + state.lease.durationMs;
  if (state.lease.isConfirmed && state.lease.untilMs >= until) return;
  state.lease.isConfirmed = true;
  state.lease.untilMs = Math.max(state.lease.untilMs, until);
  state.changes.note();
}

/** The backup host's answer to our current session and incarnation. */
function answerOf(state: PoolState, backupHost: BackupHost): ReplicaRecord | undefined {
  const answer = state.answerOf(backupHost.name, state.self);
  if (answer === undefined || answer.session !== state.session || answer.incarnation !== state.incarnation)
    return undefined;
  return isSameBackupHost(answer.backupHost, backupHost) ? answer : undefined;
}

/**
 * Adopts a replica that is newer than our allocation, as after our state directory was restored from a
 * backup.
 */
function restoreFromReplicas(now: number, state: PoolState, answers: readonly ReplicaRecord[]): void {
  const newest = newestCopy(answers);
  if (newest === undefined || newest.rev <= state.allocation.rev || state.lineage === undefined) return;
  state.adopt(now, state.incarnation, state.lineage, newest);
}

/**
 * The newest replica of one incarnation. Undefined until all backup hosts that it names have answered,
 * because one of them may have a newer one.
 */
function newestCopy(answers: readonly ReplicaRecord[]): Allocation | undefined {
  let newest: Allocation | undefined;
  for (const { status, allocation } of answers) {
    if (status === 'restore' && allocation !== undefined && (newest?.rev ?? -1) < allocation.rev)
      newest = allocation;
  }
  const isWhole = newest?.backupHosts.every((backupHost) =>
    answers.some((answer) => isSameBackupHost(answer.backupHost, backupHost) && answer.status === 'restore'),
  );
  return isWhole === true ? newest : undefined;
}

/**
 * Gives a host without an allocation the one in a replica. This restores it after a disk loss, and is also
 * how a new host receives its first block.
 */
export function restoreOrAcceptRange(now: number, state: PoolState): void {
  if (state.hasAllocation) return;
  const byIncarnation = new Map<number, ReplicaRecord[]>();
  for (const name of state.peers.keys()) {
    const answer = state.answerOf(name, state.self);
    if (answer !== undefined && answer.session > state.session) {
      // Session numbers start from the wall clock. If the clock went back and the disk is lost, ours is too
      // low.
      state.session = answer.session + 1;
      return state.touch();
    }
    if (answer?.session !== state.session || answer.status !== 'restore') continue;
    const known = byIncarnation.get(answer.incarnation);
    if (known === undefined) byIncarnation.set(answer.incarnation, [answer]);
    else known.push(answer);
  }
  for (const [incarnation, answers] of byIncarnation) {
    const allocation = newestCopy(answers);
    const from = answers[0]!;
    if (allocation === undefined || isLaterFounding(state, from)) continue;
    state.adopt(now, incarnation, from.lineage, allocation);
    state.events.push({ type: 'restored', from: from.backupHost.name });
    return;
  }
}

function isLaterFounding(state: PoolState, { lineage }: ReplicaRecord): boolean {
  for (const { allocation } of state.peers.values()) {
    if (allocation?.lineage !== undefined && isEarlier(allocation.lineage, lineage)) return true;
  }
  return false;
}

export function earliestLineage({ peers }: PoolState): Lineage | undefined {
  let first: Lineage | undefined;
  for (const { allocation } of peers.values()) {
    const lineage = allocation?.lineage;
    if (lineage !== undefined && (first === undefined || isEarlier(lineage, first))) first = lineage;
  }
  return first;
}
