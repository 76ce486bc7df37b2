/**
 * Frees the blocks of hosts that are no members any more, and forgets these hosts. Where it is unclear who
 * has a block, nobody takes it, and a census finds it later (census.ts).
 */
import type { Allocation, Transfer } from '../allocation.ts';
import { merge, without } from '../block.ts';
import type { Members } from '../members.ts';
import { drop } from '../replication/replicas.ts';
import type { PoolState } from '../state/pool-state.ts';

/** The latest takeovers stay listed, for a host whose removal is undone. */
export const PRUNABLE_KEPT = 8;
/** The time for which the blocks of a takeover are allocated last. */
const INHERITED_MS = 24 * 3_600_000;

export function cleanUpRemoved(now: number, state: PoolState, members: Members): void {
  for (const [name, replica] of state.replicas) {
    const record = state.peers.get(name)?.allocation;
    if (members.keys.get(name) !== replica.ownerKey) {
      const isRenamed = [...members.keys.values()].includes(replica.ownerKey);
      if (isRenamed) drop(state, name);
      else if (state.isReady) takeOver(now, state, name, replica, true);
    } else if (record !== undefined && record.session > replica.session) {
      // The owner has lost its range file. A census may free the blocks before this host learns of that.
      if (record.incarnation !== replica.incarnation) drop(state, name);
    }
  }
  for (const name of state.released.keys())
    if (!members.has(name) && state.released.delete(name)) state.touch();
  repeatTakeovers(state);
  if (state.inherited.length > 0 && now >= state.inheritedMs + INHERITED_MS) {
    state.inherited = [];
    state.touch();
  }

  const { transfers, takenOver } = state.allocation;
  const open = transfers.filter((transfer) => isOpen(state, members, transfer));
  if (open.length < transfers.length) state.change({ transfers: open });
  const outdated = state.prunable.splice(0, state.prunable.length - PRUNABLE_KEPT);
  if (outdated.length > 0) state.change({ takenOver: takenOver.filter((each) => !outdated.includes(each)) });
}

/** A host whose removal is undone must learn of its takeover, even if no record lists that any more. */
function repeatTakeovers(state: PoolState): void {
  const { takenOver, backupHosts } = state.allocation;
  if (backupHosts.length > 0) return;
  for (const { allocation: record } of state.peers.values()) {
    if (record === undefined || !state.hasEnded(record.incarnation)) continue;
    if (takenOver.includes(record.incarnation) || state.newOwners.has(record.incarnation)) continue;
    state.prunable.push(record.incarnation);
    return state.change({ takenOver: [...takenOver, record.incarnation] });
  }
}

/** Whether the receiver may still accept the transfer. */
function isOpen(state: PoolState, members: Members, { to, incarnation, session }: Transfer): boolean {
  const record = state.peers.get(to)?.allocation;
  const hasRestarted =
    record !== undefined &&
    record.session >= session + Number(record.incarnation === 0) &&
    record.incarnation !== incarnation;
  return members.has(to) && !hasRestarted;
}

/**
 * Takes over the blocks that no other host claims. The owner's open transfers are not inherited, because
 * their receivers may have forgotten that they accepted them. Returns false if this host's record has no
 * room.
 */
export function takeOver(
  now: number,
  state: PoolState,
  name: string,
  { incarnation, allocation }: { readonly incarnation: number; readonly allocation: Allocation },
  isRemoved: boolean,
): boolean {
  const own = without(allocation.own, state.claimed(incarnation));
  const ours = state.allocation;
  const next = {
    own: merge([...ours.own, ...own]),
    accepted: [
      ...ours.accepted,
      ...allocation.accepted.filter(({ id }) => !ours.accepted.some((each) => each.id === id)),
    ],
    takenOver: [...new Set([...ours.takenOver, incarnation])],
    backupHosts: ours.backupHosts.filter((backupHost) => backupHost.incarnation !== incarnation),
  };
  if (!state.hasRoomFor(own) || !state.fits(next)) return false;

  if (state.replicas.get(name)?.incarnation === incarnation) drop(state, name);
  state.noteInherited(now, own);
  state.change(next);
  state.events.push({ type: 'took-over', host: name, blocks: own });
  if (isRemoved && !state.prunable.includes(incarnation)) state.prunable.push(incarnation);
  return true;
}

/**
 * The allocations that only this host's memory or a census can free: those of independent hosts that were
 * removed or have lost their range file.
 */
export function abandoned(state: PoolState): Abandoned[] {
  const found = new Map<number, Abandoned>();
  for (const [incarnation, { name, record }] of state.formerRecords) {
    const { allocation } = record;
    const isIndependent = allocation.backupHosts.length === 0;
    if (isIndependent && state.sharesLineage(record) && !state.mayHaveEnded(incarnation))
      found.set(incarnation, { name, incarnation, allocation });
  }
  // A renamed host has kept its incarnation.
  for (const { record } of state.owners()) found.delete(record.incarnation);
  return [...found.values()];
}

interface Abandoned {
  readonly name: string;
  readonly incarnation: number;
  readonly allocation: Allocation;
}
