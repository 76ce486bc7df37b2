/**
 * The transition between the two protocols, and the rules for a pool that has hosts of both.
 *
 * An upgraded host normally ends its lease as any host leaves its backup host: with a release
 * (independence.ts). This file has the cases in which that is not enough, and the way back to leases.
 */
import { NO_ALLOCATION, keepsReplicas } from '../allocation.ts';
import type { Owned } from '../allocation.ts';
import { ORPHANED_MS } from '../leases/orphans.ts';
import type { Members } from '../members.ts';
import type { PoolState } from '../state/pool-state.ts';
import { becomeIndependent } from './independence.ts';
import { abandoned, takeOverLeaseless } from './removals.ts';
import type { Abandoned } from './removals.ts';
import { Wait } from './wait.ts';

/** Outdated records are replaced sooner than this. */
const END_LEASE_MS = 30_000;

export class Transition {
  readonly #state: PoolState;
  readonly #lease = new Wait(END_LEASE_MS);
  readonly #standIn = new Wait(ORPHANED_MS);

  constructor(state: PoolState) {
    this.#state = state;
  }

  deadlines(): number[] {
    return [this.#lease.untilMs, this.#standIn.untilMs];
  }

  /** Ends a lease that no backup host can release. */
  endStuckLease(now: number, members: Members, alive: ReadonlySet<string>): void {
    if (this.#lease.isOver(now, isNextToEndLease(this.#state, members, alive)))
      becomeIndependent(this.#state);
  }

  /**
   * Members with leases answer no census, and lose their leases unless a host takes over their backup host.
   * While there are any, one host therefore takes removed hosts over from their last records, as orphans.ts
   * does for the root.
   */
  standInForCensus(now: number, members: Members, alive: ReadonlySet<string>): void {
    const state = this.#state;
    const left =
      state.others().every(({ record }) => record.isLeaseless) && state.olderHosts().length === 0
        ? []
        : abandoned(state, lostBackupHosts(state, members)).filter(
            ({ name, allocation }) => !allocation.isRoot || !state.lease.removed.has(name),
          );
    const live = left.length === 0 ? [] : state.owners().filter(({ name }) => alive.has(name));
    const leaseless = live.flatMap(({ name, record }) => (record.isLeaseless === true ? name : [])).sort();
    // Earlier releases do not accept a host as the new owner of its own former allocation.
    const newOwner = leaseless.find((name) => !left.some((each) => each.name === name)) ?? leaseless[0];
    const isNewOwner =
      newOwner === state.self && live.length * 2 > state.owners().length && state.isValid(now);
    if (!this.#standIn.isOver(now, isNewOwner)) return;
    for (const each of left) takeOverLeaseless(now, state, each.name, each, true);
  }
}

/**
 * Takeovers that overlapped can leave hosts with leases that no backup host can renew or release. If all
 * members are up and upgraded, their records show every takeover, so these hosts can end their leases alone,
 * one at a time.
 */
function isNextToEndLease(state: PoolState, members: Members, alive: ReadonlySet<string>): boolean {
  if (state.closed.isLeaseless || !state.hasAllocation) return false;
  const all = [{ name: state.self, record: state.record() }];
  for (const [name, { allocation: record }] of state.peers)
    if (record !== undefined) all.push({ name, record });
  const isPresent = ({ name, record }: Owned): boolean => alive.has(name) && record.role !== undefined;
  if (all.length < members.keys.size || !all.every(isPresent)) return false;

  const [next] = firstToEndLease(all)
    .filter((owner) => !awaitsRelease(state, owner, all))
    .sort((a, b) => members.compare(a.name, b.name));
  return next?.name === state.self;
}

/**
 * The hosts with a lease that no host has taken over. If there are none, the hosts that have taken each other
 * over follow. A takeover by a host without a lease is final, even before it is committed.
 */
function firstToEndLease(all: readonly Owned[]): Owned[] {
  const isListedBy = (hosts: readonly Owned[], { record: { incarnation } }: Owned): boolean =>
    hosts.some(({ record }) => record.allocation.takenOver.includes(incarnation));
  const leaseless = all.filter(({ record }) => record.isLeaseless === true);
  const leased = all.filter((owner) => !leaseless.includes(owner) && !isListedBy(leaseless, owner));

  const unlisted = leased.filter((owner) => !isListedBy(all, owner));
  return unlisted.length > 0 ? unlisted : leased;
}

/**
 * Whether a backup host can still release this owner. Until it does, it may take the owner over after a
 * silence, so the owner must not end its lease alone, however long the response takes.
 */
function awaitsRelease(state: PoolState, { name, record }: Owned, all: readonly Owned[]): boolean {
  return record.allocation.backupHosts.some((backupHost) => {
    const theirs = all.find((each) => each.name === backupHost.name)?.record;
    if (theirs === undefined || !keepsReplicas(backupHost, theirs)) return false;
    if (theirs.allocation.takenOver.includes(record.incarnation)) return false;

    const answer = state.answerOf(backupHost.name, name);
    const isFinal = answer?.status === 'promised' || answer?.isReleased === true;
    return !isFinal || answer.incarnation !== record.incarnation;
  });
}

/** The backup hosts that are gone while a host with a lease depends on them. Each is listed as empty. */
export function lostBackupHosts(state: PoolState, members: Members): Abandoned[] {
  const found = new Map<number, Abandoned>();
  for (const { record } of state.others()) {
    if (record.isLeaseless === true) continue;
    for (const { name, incarnation } of record.allocation.backupHosts) {
      const current = name === state.self ? state.record() : state.peers.get(name)?.allocation;
      const isGone =
        !members.has(name) || (current?.isLeaseless === true && current.incarnation !== incarnation);
      const former = state.formerRecords.get(incarnation)?.record;
      const isOrphaned = former !== undefined && former.isLeaseless !== true && state.lease.removed.has(name);
      const hasNewOwner = state.olderHosts().length > 0 && (state.isReplicated(name) || isOrphaned);
      const isListed = state.newOwners.has(incarnation) || state.allocation.takenOver.includes(incarnation);
      if (isGone && !isListed && (!hasNewOwner || state.hasEnded(incarnation)))
        found.set(incarnation, { name, incarnation, allocation: NO_ALLOCATION });
    }
  }
  return [...found.values()];
}

/** Gives a host a lease again after `--range-lease` was set, or after its cluster was opened. */
export function returnToLease(now: number, state: PoolState, alive: ReadonlySet<string>): void {
  if (state.closed.isLeaseless) {
    // A backup host, if there is one, must now confirm the allocation.
    state.closed.isLeaseless = false;
    state.closed.available = undefined;
    state.change({});
    state.invalidateLease(now);
  }
  const { isRoot, backupHosts } = state.allocation;
  if (!state.hasAllocation || isRoot || backupHosts.length > 0) return;
  const others = state.others();
  const root = others.find(({ record }) => record.allocation.isRoot);
  if (root === undefined) {
    const rivals = others.filter(({ name, record }) => alive.has(name) && record.role === undefined);
    if (others.length > 0 && rivals.every(({ name }) => name > state.self)) state.change({ isRoot: true });
  } else if (alive.has(root.name)) {
    const { incarnation, storeId } = root.record;
    state.changeBackupHosts(now, [{ name: root.name, incarnation, storeId }]);
    state.lease.untilMs = now + state.lease.durationMs;
  }
}
