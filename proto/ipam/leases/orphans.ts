/**
 * Frees the allocations of removed hosts whose replicas are lost too, as when several hosts are removed
 * together.
 *
 * An allocation is abandoned if its owner was removed. It is orphaned if its backup hosts cannot take it
 * over. One host then takes it over from its last known record:
 *
 * - For the root, the new owner is the one backup host that is left. If none is left, it is the live owner
 *   with the lowest name, and only if a majority of the owners is alive. If no owner is left at all, the pool
 *   is forgotten and created again.
 * - For any other allocation, the new owner is the host that has taken over its backup host. If the backup
 *   host has lost its disk instead, it is the root.
 *
 * A record may be older than the lost replica. So the new owner leaves out the blocks that other hosts claim,
 * and for the time of a lease releases those that they claim later. Records are not saved, so a new owner
 * that has restarted since the removal takes nothing over.
 */
import { isSameLineage } from '../allocation.ts';
import type { Allocation, AllocationRecord, BackupHost, Owned } from '../allocation.ts';
import { intersect, merge, without } from '../block.ts';
import type { Block } from '../block.ts';
import { takeOverAllocation } from '../replication/replicas.ts';
import type { PoolState } from '../state/pool-state.ts';

/** The backup hosts go first, and all hosts learn of the same removals meanwhile. */
export const ORPHANED_MS = 15_000;

export class Orphans {
  readonly #state: PoolState;
  /** Since when this host has been the new owner of each incarnation. */
  #sinceMs = new Map<number, number>();
  #abandoned = new Map<number, Owned>();

  constructor(state: PoolState) {
    this.#state = state;
  }

  /**
   * `removed` tells for each removed name whether it has a new key. Returns the name of the removed root if
   * this host has forgotten the pool, which must then be created again.
   */
  run(now: number, removed: ReadonlyMap<string, boolean>, alive: ReadonlySet<string>): string | undefined {
    const state = this.#state;
    const before = this.#sinceMs;
    this.#sinceMs = new Map();
    if (removed.size === 0) return undefined;
    const abandoned = [
      ...ownersOf(state).filter(({ name }) => removed.get(name) === false),
      ...[...state.formerRecords.values()].filter(({ name }) => removed.has(name)),
    ].filter(({ record }) => !state.mayHaveEnded(record.incarnation));
    this.#abandoned = new Map(abandoned.map((owned) => [owned.record.incarnation, owned]));
    const isDue = (incarnation: number): boolean => {
      this.#sinceMs.set(incarnation, before.get(incarnation) ?? now);
      return now - this.#sinceMs.get(incarnation)! >= ORPHANED_MS;
    };
    if (this.#hasLostBackupHosts() && isDue(state.incarnation)) state.setBackupHosts(now, [], []);
    for (const owned of abandoned) {
      const { name, record } = owned;
      if (this.#isNewOwner(now, owned, alive)) {
        if (isDue(record.incarnation)) this.#takeOver(now, owned);
      } else if (
        record.allocation.isRoot &&
        this.#survivors(record).length === 0 &&
        isDue(record.incarnation)
      ) {
        for (const each of abandoned) state.forget(each);
        return name;
      }
    }
    return undefined;
  }

  #isGone({ incarnation }: Pick<BackupHost, 'incarnation'>): boolean {
    return this.#abandoned.has(incarnation) || this.#state.mayHaveEnded(incarnation);
  }

  /** The owners that are left in the pool of this record. */
  #survivors({ lineage }: AllocationRecord): Owned[] {
    const state = this.#state;
    return [{ name: state.self, record: state.record() }, ...ownersOf(state)].filter(
      ({ record }) =>
        record.lineage !== undefined && isSameLineage(record.lineage, lineage!) && !this.#isGone(record),
    );
  }

  /**
   * Whether this host is a root that can commit nothing, and that none of its backup hosts has taken over.
   */
  #hasLostBackupHosts(): boolean {
    const state = this.#state;
    const { isRoot, backupHosts } = state.allocation;
    if (!isRoot || backupHosts.length === 0 || state.mayHaveEnded(state.incarnation)) return false;
    return backupHosts.every((backupHost) => this.#isGone(backupHost));
  }

  #isNewOwner(now: number, { name, record }: Owned, alive: ReadonlySet<string>): boolean {
    const state = this.#state;
    if (!state.hasAllocation || !state.sharesLineage(record)) return false;
    const { isRoot, backupHosts } = record.allocation;
    if (!isRoot) {
      const hasReplica = state.replicas.get(name)?.incarnation === record.incarnation;
      return !hasReplica && backupHosts.some((each) => this.#standsInFor(each)) && state.isValid(now);
    }
    // The new owner becomes the root and gives up its own backup host, which must not have taken it over.
    if (!state.isValid(now) && !state.allocation.backupHosts.every((each) => this.#isGone(each)))
      return false;
    const survivors = this.#survivors(record);
    if (survivors.some((each) => each.record.allocation.isRoot)) return false;
    const left = backupHosts.filter((each) => !this.#isGone(each));
    if (left.length > 0)
      return left.length === 1 && backupHosts.length === 2 && left[0]!.incarnation === state.incarnation;
    const live = survivors.map((each) => each.name).filter((each) => each === state.self || alive.has(each));
    return live.length * 2 > survivors.length && live.sort()[0] === state.self;
  }

  #standsInFor({ name, incarnation, storeId }: BackupHost): boolean {
    const state = this.#state;
    if (state.allocation.takenOver.includes(incarnation)) return true;
    const current = name === state.self ? state.record() : state.peers.get(name)?.allocation;
    const hasLostDisk = current?.incarnation === incarnation && current.storeId !== storeId;
    return state.allocation.isRoot && hasLostDisk && !state.mayHaveEnded(incarnation);
  }

  #takeOver(now: number, { name, record }: Owned): void {
    const state = this.#state;
    const { incarnation } = record;
    const replica = state.replicas.get(name);
    const isNewer = replica?.incarnation === incarnation && replica.allocation.rev > record.allocation.rev;
    const allocation = withoutClaims(state, incarnation, isNewer ? replica.allocation : record.allocation);
    takeOverAllocation(now, state, { name, incarnation }, allocation, allocation.isRoot);
    if (state.mayHaveEnded(incarnation))
      state.lease.unverified = merge([...state.lease.unverified, ...allocation.own]);
  }
}

/** Releases the blocks from an outdated record that another host turns out to own. */
export function yieldUnverified(state: PoolState): void {
  if (state.lease.unverified.length === 0) return;
  const ours = intersect(state.lease.unverified, state.allocation.own);
  const claimed = intersect(ours, merge(othersOf(state).flatMap(({ own }) => own)));
  if (claimed.length > 0) state.change({ own: without(state.allocation.own, claimed) });
}

function ownersOf(state: PoolState): Owned[] {
  return [...state.peers].flatMap(([name, { allocation: record }]) =>
    record === undefined || record.incarnation === 0 ? [] : { name, record },
  );
}

/** The allocations of other hosts that are still in force, except for one incarnation. */
function othersOf(state: PoolState, except = 0): Allocation[] {
  return ownersOf(state).flatMap(({ record }) => {
    const isInForce = state.sharesLineage(record) && !state.mayHaveEnded(record.incarnation);
    return isInForce && record.incarnation !== except ? record.allocation : [];
  });
}

function withoutClaims(state: PoolState, incarnation: number, left: Allocation): Allocation {
  const others = [state.allocation, ...othersOf(state, incarnation)];
  const owned = merge(others.flatMap(({ own }) => own));
  // A donor still lists a transfer that the removed host has accepted. The ID of a first transfer is the
  // incarnation.
  const received = new Set([incarnation, ...left.accepted.map(({ id }) => id)]);
  const moving: Block[] = others.flatMap(({ transfers }) =>
    transfers.flatMap(({ id, block }) => (received.has(id) ? [] : block)),
  );
  return {
    ...left,
    own: without(left.own, merge([...owned, ...moving])),
    transfers: left.transfers.filter(({ block }) => intersect([block], owned).length === 0),
  };
}
