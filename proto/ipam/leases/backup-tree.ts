/**
 * Maintains the tree of backup hosts: the root chooses its own, and each host replaces those that are gone.
 *
 * If another host lists our backup host as taken over but not us, it becomes our new backup host. That is
 * safe, because it inherited the old backup host's list of takeovers, which would name us if we had been
 * taken over.
 */
import { isBackupHost } from '../allocation.ts';
import type { BackupHost } from '../allocation.ts';
import { newOwnerOf } from '../replication/backup-hosts.ts';
import type { PoolState } from '../state/pool-state.ts';

/** Replaces backup hosts that were taken over or lost their disk. */
export function replaceBackupHosts(now: number, state: PoolState): void {
  if (!state.hasAllocation || state.closed.isLeaseless) return;
  const { backupHosts, isRoot } = state.allocation;
  for (const backupHost of backupHosts) {
    const newOwner = newOwnerOf(state, backupHost.incarnation);
    const theirs = state.peers.get(backupHost.name)?.allocation;
    if (newOwner !== undefined && newOwner !== backupHost.name) {
      if (isRoot) {
        // The root continues with its other backup host. If it has none, it keeps this one, because it needs
        // a replica.
        const left = backupHosts.filter((each) => each !== backupHost);
        if (left.length > 0) return state.changeBackupHosts(now, left);
        continue;
      }
      const { incarnation, storeId } = state.peers.get(newOwner)!.allocation!;
      state.lease.setSaved(undefined);
      state.lease.expire();
      state.setBackupHosts(now, [{ name: newOwner, incarnation, storeId }], [newOwner]);
      return;
    }
    if (
      theirs !== undefined &&
      theirs.incarnation === backupHost.incarnation &&
      theirs.storeId !== backupHost.storeId
    ) {
      const renewed = { ...backupHost, storeId: theirs.storeId };
      state.renewBackupHosts(
        now,
        backupHosts.map((each) => (each === backupHost ? renewed : each)),
      );
      if (state.allocation.backupHosts !== backupHosts) return;
    }
  }
}

/** The root chooses a successor among the hosts whose replicas it keeps, and an observer. */
export function chooseBackupHosts(now: number, state: PoolState, alive: ReadonlySet<string>): void {
  const { isRoot, backupHosts } = state.allocation;
  if (!state.hasAllocation || !isRoot || state.closed.isLeaseless || !state.isValid(now)) return;
  const [successor, observer] = backupHosts;
  // A renamed backup host is a candidate under both names for a moment.
  const others = candidates(state, alive).filter(
    ({ name, incarnation }) =>
      !backupHosts.some((each) => each.name === name || each.incarnation === incarnation),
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
