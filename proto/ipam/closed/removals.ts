/**
 * Frees the blocks of hosts that are no members any more, and forgets these hosts. Where it is unclear who
 * has a block, nobody takes it, and a census finds it later (census.ts).
 */
import { NO_ALLOCATION, isBackupHost } from '../allocation.ts';
import type { AcceptedTransfer, Allocation, Transfer } from '../allocation.ts';
import { without } from '../block.ts';
import type { Members } from '../members.ts';
import { drop, takeOverAllocation } from '../replication/replicas.ts';
import type { PoolState } from '../state/pool-state.ts';

/** The latest takeovers stay listed, for older hosts and for a host whose removal is undone. */
export const PRUNABLE_KEPT = 8;

export function cleanUpRemoved(now: number, state: PoolState, members: Members): void {
  for (const [name, replica] of state.replicas) {
    if (replica.ownerKey === undefined) continue;
    const record = state.peers.get(name)?.allocation;
    if (members.keys.get(name) !== replica.ownerKey) {
      const isRenamed = [...members.keys.values()].includes(replica.ownerKey);
      if (isRenamed) drop(state, name);
      else if (state.isValid(now)) takeOverLeaseless(now, state, name, replica, true);
    } else if (record !== undefined && record.session > replica.session) {
      // The owner has lost its range file. A census may free the blocks before this host learns of that.
      if (record.incarnation !== replica.incarnation) drop(state, name);
    }
  }
  for (const name of state.closed.released.keys())
    if (!members.has(name) && state.closed.released.delete(name)) state.touch();
  repeatTakeovers(state);

  const { transfers, accepted, takenOver } = state.allocation;
  const open = transfers.filter((transfer) => isOpen(state, members, transfer));
  if (open.length < transfers.length) state.change({ transfers: open });
  const offered = accepted.filter((entry) => mayBeOffered(state, members, entry));
  if (offered.length < accepted.length) state.change({ accepted: offered });
  const outdated = state.closed.prunable.splice(0, state.closed.prunable.length - PRUNABLE_KEPT);
  if (outdated.length > 0) state.change({ takenOver: takenOver.filter((each) => !outdated.includes(each)) });
}

/**
 * Some hosts must learn of their takeover even if no record lists that any more: one whose removal is undone,
 * and one with a lease that would otherwise wait for this host to release it.
 */
function repeatTakeovers(state: PoolState): void {
  const { takenOver, backupHosts } = state.allocation;
  if (backupHosts.length > 0) return;
  for (const { allocation: record } of state.peers.values()) {
    if (record === undefined || !state.hasEnded(record.incarnation)) continue;
    if (record.isLeaseless !== true && !isBackupHost(record.allocation, state.asBackupHost)) continue;
    if (takenOver.includes(record.incarnation) || state.newOwners.has(record.incarnation)) continue;
    state.closed.prunable.push(record.incarnation);
    return state.change({ takenOver: [...takenOver, record.incarnation] });
  }
}

/** Whether the receiver may still accept the transfer. */
function isOpen(
  state: PoolState,
  members: Members,
  { to, incarnation, session, isFirst }: Transfer,
): boolean {
  if (isFirst) return state.replicas.get(to)?.incarnation === incarnation;
  const record = state.peers.get(to)?.allocation;
  const hasRestarted =
    record !== undefined &&
    record.session >= session + Number(record.incarnation === 0) &&
    record.incarnation !== incarnation;
  return members.has(to) && !(hasRestarted && record.role !== undefined);
}

function mayBeOffered(state: PoolState, members: Members, entry: AcceptedTransfer): boolean {
  const record = state.peers.get(entry.donor)?.allocation;
  const hasDonor =
    record?.isLeaseless === true ? record.incarnation === entry.donorIncarnation : members.has(entry.donor);
  // An older host that takes the donor over offers the block again.
  return hasDonor || state.olderHosts().length > 0;
}

/**
 * Takes over the blocks that no other host claims. The owner's open transfers are not inherited, because
 * their receivers may have forgotten that they accepted them.
 */
export function takeOverLeaseless(
  now: number,
  state: PoolState,
  name: string,
  { incarnation, allocation }: { readonly incarnation: number; readonly allocation: Allocation },
  isRemoved: boolean,
): boolean {
  const own = without(allocation.own, state.claimed(incarnation));
  const left = { ...NO_ALLOCATION, own, accepted: allocation.accepted };
  if (!state.hasRoomFor(own)) return false;
  takeOverAllocation(now, state, { name, incarnation }, left);
  if (!state.allocation.takenOver.includes(incarnation)) return false;
  if (isRemoved && !state.closed.prunable.includes(incarnation)) state.closed.prunable.push(incarnation);
  return true;
}

/**
 * The allocations that only this host's memory or a census can free: those of independent hosts that were
 * removed or have lost their range file. `unknown` adds allocations of which this host may have no record.
 */
export function abandoned(state: PoolState, unknown: readonly Abandoned[] = []): Abandoned[] {
  const found = new Map(unknown.map((each) => [each.incarnation, each]));
  for (const [incarnation, { name, record }] of state.formerRecords) {
    const { allocation, isLeaseless } = record;
    const isIndependent = isLeaseless === true && allocation.backupHosts.length === 0;
    if (isIndependent && state.sharesLineage(record) && !state.mayHaveEnded(incarnation))
      found.set(incarnation, { name, incarnation, allocation });
  }
  // A renamed host has kept its incarnation.
  for (const { record } of state.owners()) found.delete(record.incarnation);
  return [...found.values()];
}

export interface Abandoned {
  readonly name: string;
  readonly incarnation: number;
  readonly allocation: Allocation;
}
