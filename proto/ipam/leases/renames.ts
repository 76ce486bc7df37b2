/**
 * Follows a host with a lease to its new name. The host keeps its incarnation, but replicas and allocations
 * refer to it by name. Its former name would otherwise seem silent, and lose the ranges with its lease.
 *
 * Only names change here, so no allocation gets a new revision. Two live names with one incarnation are
 * clones, and are left alone.
 */
import type { Allocation } from '../allocation.ts';
import { drop } from '../replication/replicas.ts';
import type { PoolState } from '../state/pool-state.ts';

type NameOf = (name: string, incarnation: number) => string;

export function followRenames(now: number, state: PoolState, alive: ReadonlySet<string>): void {
  const leased = state.others().filter(({ record }) => record.incarnation !== 0 && !record.isLeaseless);
  if (leased.length === 0) return;
  const latest = new Map([[state.incarnation, { name: state.self, session: Infinity }]]);
  for (const {
    name,
    record: { incarnation, session },
  } of leased)
    if (session > (latest.get(incarnation)?.session ?? -1)) latest.set(incarnation, { name, session });
  const nameOf: NameOf = (name, incarnation) =>
    alive.has(name) ? name : (latest.get(incarnation)?.name ?? name);

  for (const each of leased) if (nameOf(each.name, each.record.incarnation) !== each.name) state.forget(each);
  for (const [former, replica] of state.replicas) {
    replica.allocation = withNames(state, replica.allocation, nameOf);
    const name = nameOf(former, replica.incarnation);
    if (name === former || latest.get(replica.incarnation)!.session <= replica.session) continue;
    const known = state.replicas.get(name);
    if (known !== undefined && known.incarnation !== replica.incarnation) continue;
    drop(state, former);
    if (known === undefined || replica.isPromised) state.replicas.set(name, replica);
    state.lease.lastSeenMs.set(name, now);
  }
  const before = state.allocation;
  state.allocation = withNames(state, before, nameOf);
  state.lease.retained = state.lease.retained.map(
    (name) =>
      state.allocation.backupHosts[before.backupHosts.findIndex((each) => each.name === name)]?.name ?? name,
  );
}

/** Returns the same allocation if it has no former name, or no room for the new ones. */
function withNames(state: PoolState, allocation: Allocation, nameOf: NameOf): Allocation {
  const { backupHosts, transfers, accepted } = allocation;
  const isCurrent =
    backupHosts.every(({ name, incarnation }) => nameOf(name, incarnation) === name) &&
    transfers.every(({ to, incarnation }) => nameOf(to, incarnation) === to) &&
    accepted.every(({ donor, donorIncarnation }) => nameOf(donor, donorIncarnation) === donor);
  if (isCurrent) return allocation;
  const next = {
    ...allocation,
    backupHosts: backupHosts.map((each) => ({ ...each, name: nameOf(each.name, each.incarnation) })),
    transfers: transfers.map((each) => ({ ...each, to: nameOf(each.to, each.incarnation) })),
    accepted: accepted.map((each) => ({ ...each, donor: nameOf(each.donor, each.donorIncarnation) })),
  };
  // An earlier release may have chosen one host under both of its names.
  const isDistinct = new Set(next.backupHosts.map(({ name }) => name)).size === backupHosts.length;
  if (!isDistinct || !state.fits(next)) return allocation;
  state.touch();
  return next;
}
