/**
 * Moves blocks between allocations, so that each block has one owner even if records are lost, repeated or
 * late.
 *
 * 1. In one revision, the donor removes the block from its allocation and lists the transfer.
 * 2. When that revision is committed, the receiver adds the block and lists the transfer as accepted.
 * 3. When the receiver's revision is committed, or at once if the receiver has no lease, the donor stops
 *    listing the transfer.
 * 4. When that revision is committed too, the receiver forgets the transfer.
 *
 * A delayed copy of the offer must not be accepted again after step 4. Within a session, the receiver ignores
 * records that are older than the one it knows. A restart loses that knowledge, so an offer is valid for only
 * one session of the receiver, and the donor renews it when it sees a new session.
 *
 * The donor takes the block back in two cases:
 *
 * - The receiver was taken over, and its new owner does not list the transfer as accepted.
 * - The receiver's record has no room. The receiver then starts a new session (PoolState.decline), whose
 *   committed record proves that the transfer was not accepted.
 */
import { NO_ALLOCATION, isCommitted } from '../allocation.ts';
import type { AcceptedTransfer, Allocation, AllocationRecord, Transfer } from '../allocation.ts';
import type { Refusal } from '../ask.ts';
import { isInside, merge, without } from '../block.ts';
import type { Block } from '../block.ts';
import { ROOMY, bytesOf, withTransfer } from '../room.ts';
import type { PoolState } from '../state/pool-state.ts';
import { newOwnerOf } from './backup-hosts.ts';

/** Limited because each takes space in the record. */
const TRANSFERS_MAX = 16;

/** Removes our transfers that were accepted or never will be. */
export function settleTransfers(state: PoolState): void {
  for (const transfer of state.allocation.transfers) {
    const outcome = outcomeOf(state, transfer);
    if (outcome === undefined) {
      readdress(state, transfer);
      continue;
    }
    const transfers = state.allocation.transfers.filter((each) => each !== transfer);
    const own =
      outcome === 'returned' ? merge([...state.allocation.own, transfer.block]) : state.allocation.own;
    state.change({ transfers, own });
  }
}

/** Offers the transfer to the receiver's new session, if the old one did not accept it. */
function readdress(state: PoolState, transfer: Transfer): void {
  const theirs = state.peers.get(transfer.to)?.allocation;
  if (transfer.isFirst || theirs?.incarnation !== transfer.incarnation || theirs.session <= transfer.session)
    return;
  const next = { ...transfer, session: theirs.session };
  state.change({
    transfers: state.allocation.transfers.map((each) => (each === transfer ? next : each)),
  });
}

function outcomeOf(state: PoolState, transfer: Transfer): 'accepted' | 'returned' | undefined {
  // A transfer to ourselves is listed here only because we took over its donor.
  if (transfer.to === state.self && transfer.incarnation === state.incarnation)
    return isAccepted(state.allocation.accepted, transfer) ? 'accepted' : 'returned';
  const theirs = state.peers.get(transfer.to)?.allocation;
  if (theirs !== undefined && theirs.incarnation === transfer.incarnation) {
    if (transfer.isFirst) return 'accepted';
    const isStored = isCommitted(theirs) || theirs.isLeaseless === true;
    if (isStored && isAccepted(theirs.allocation.accepted, transfer)) return 'accepted';
    if (isCommitted(theirs)) {
      const isNextRun = theirs.session > transfer.session;
      if (isNextRun && receivedBytes(state, theirs, transfer) > state.recordMaxBytes) return 'returned';
    }
  }
  if (state.allocation.takenOver.includes(transfer.incarnation)) {
    return isAccepted(state.allocation.accepted, transfer)
      ? 'accepted'
      : transfer.isFirst
        ? undefined
        : 'returned';
  }
  const newOwner = newOwnerOf(state, transfer.incarnation);
  if (newOwner === undefined || transfer.isFirst) return undefined;
  return isAccepted(state.peers.get(newOwner)!.allocation!.allocation.accepted, transfer)
    ? 'accepted'
    : 'returned';
}

const isAccepted = (accepted: readonly AcceptedTransfer[], transfer: Transfer): boolean =>
  accepted.some(({ id }) => id === transfer.id);

/** Accepts transfers that other hosts offer us. */
export function acceptTransfers(state: PoolState): void {
  if (!state.hasAllocation) return;
  for (const [donor, { allocation: record }] of state.peers) {
    if (record === undefined || donor === state.self || !isCommitted(record) || !state.sharesLineage(record))
      continue;
    // The new owner of that incarnation decides about its transfers.
    if (state.isOver(record)) continue;
    for (const transfer of record.allocation.transfers)
      if (isForUs(state, transfer)) take(state, donor, record, transfer);
  }
}

/** Whether this run of this host may accept the transfer, and has not done so yet. */
export function isForUs(state: PoolState, transfer: Transfer): boolean {
  const isToUs =
    transfer.to === state.self &&
    transfer.incarnation === state.incarnation &&
    transfer.session === state.session;
  return isToUs && !transfer.isFirst && !isAccepted(state.allocation.accepted, transfer);
}

function take(state: PoolState, donor: string, record: AllocationRecord, transfer: Transfer): void {
  if (!isInside(transfer.block, state.options.subnet)) return;
  const next = withTransfer(state.allocation, transfer, {
    name: donor,
    incarnation: record.incarnation,
    rev: record.allocation.rev,
  });
  if (state.fits(next)) state.change(next);
  else state.decline(transfer.id);
}

/** Forgets accepted transfers that the donor, or the host that took it over, no longer offers. */
export function forgetAccepted(state: PoolState): void {
  if (!state.hasAllocation) return;
  for (const entry of state.allocation.accepted) {
    const next = followUp(state, entry);
    if (next === entry) continue;
    const accepted = state.allocation.accepted.flatMap((each) => (each === entry ? (next ?? []) : each));
    state.change({ accepted });
  }
}

function followUp(state: PoolState, entry: AcceptedTransfer): AcceptedTransfer | undefined {
  if (
    state.allocation.takenOver.includes(entry.donorIncarnation) ||
    entry.donorIncarnation === state.incarnation
  ) {
    // We took over the donor, so its offer would be among our transfers.
    return state.allocation.transfers.some(({ id }) => id === entry.id) ? entry : undefined;
  }
  const record = state.peers.get(entry.donor)?.allocation;
  if (record?.incarnation === entry.donorIncarnation) {
    const isOffered = record.allocation.transfers.some(({ id }) => id === entry.id);
    const isSince = isCommitted(record) && record.allocation.rev > entry.donorRev;
    return isSince && !isOffered ? undefined : entry;
  }
  const newOwner = newOwnerOf(state, entry.donorIncarnation);
  if (newOwner === undefined) return entry;
  const { incarnation, allocation } = state.peers.get(newOwner)!.allocation!;
  return { id: entry.id, donor: newOwner, donorIncarnation: incarnation, donorRev: allocation.rev - 1 };
}

/**
 * Offers a host one of these blocks, which are ordered by size. It chooses the first that leaves room in both
 * records, or else the last, which leaves the fewest fragments. Returns the reason if no block can be
 * offered.
 */
export function offer(
  state: PoolState,
  to: string,
  theirs: AllocationRecord,
  blocks: readonly Block[],
): Refusal | undefined {
  const { incarnation, session } = theirs;
  const id = state.random();
  const choices = blocks.map((block): Transfer => ({ id, block, to, incarnation, session, isFirst: false }));
  const roomyBytes = state.recordMaxBytes * ROOMY;
  const isRoomy = (transfer: Transfer): boolean =>
    state.bytesWith(sent(state, transfer)) <= roomyBytes &&
    receivedBytes(state, theirs, transfer) <= roomyBytes;
  const transfer = choices.find(isRoomy) ?? choices.at(-1);
  if (transfer === undefined) return 'nothing-free';
  if (receivedBytes(state, theirs, transfer) > state.recordMaxBytes) return 'asker-full';
  return send(state, transfer) ? undefined : 'record-full';
}

/** The size that the receiver's record, as we know it, would have after the transfer. */
function receivedBytes(
  { self, incarnation, allocation, options }: PoolState,
  theirs: AllocationRecord,
  transfer: Transfer,
): number {
  const next = withTransfer(theirs.allocation, transfer, { name: self, incarnation, rev: allocation.rev });
  return bytesOf(transfer.to, { ...theirs, allocation: { ...theirs.allocation, ...next } }, options.family);
}

/** Offers a host its first block, and becomes its backup host. */
export function offerFirst(
  now: number,
  state: PoolState,
  to: string,
  session: number,
  block: Block,
): Refusal | undefined {
  const incarnation = state.random();
  if (!send(state, { id: incarnation, block, to, incarnation, session, isFirst: true })) return 'record-full';
  const allocation = { ...NO_ALLOCATION, rev: 1, backupHosts: [state.asBackupHost], own: [block] };
  const flags = { isRegistered: false, isPromised: false, hasEnded: false, isReclaimRequested: false };
  state.replicas.set(to, {
    incarnation,
    session,
    beat: 0,
    allocation,
    fromRev: state.allocation.rev,
    ...flags,
  });
  state.lease.lastSeenMs.set(to, now);
  return undefined;
}

function send(state: PoolState, transfer: Transfer): boolean {
  const next = sent(state, transfer);
  if (next.transfers.length > TRANSFERS_MAX || !state.fits(next)) return false;
  state.change(next);
  return true;
}

const sent = ({ allocation }: PoolState, transfer: Transfer): Pick<Allocation, 'own' | 'transfers'> => ({
  own: without(allocation.own, [transfer.block]),
  transfers: [...allocation.transfers, transfer],
});
