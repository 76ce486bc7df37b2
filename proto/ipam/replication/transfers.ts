/**
 * Moves blocks between allocations, so that each block has one owner even if records are lost, repeated or
 * late.
 *
 * 1. In one revision, the donor removes the block from its allocation and lists the transfer.
 * 2. When that revision is committed, the receiver adds the block and lists the transfer as accepted.
 * 3. When the donor sees that, it stops listing the transfer.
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
import { isCommitted } from '../allocation.ts';
import type { AcceptedTransfer, Allocation, AllocationRecord, Transfer } from '../allocation.ts';
import type { Refusal } from '../ask.ts';
import { isInside, merge, without } from '../block.ts';
import type { Block } from '../block.ts';
import { ROOMY, bytesOf, withTransfer } from '../room.ts';
import type { PoolState } from '../state/pool-state.ts';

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
  if (theirs?.incarnation !== transfer.incarnation || theirs.session <= transfer.session) return;
  const next = { ...transfer, session: theirs.session };
  state.change({
    transfers: state.allocation.transfers.map((each) => (each === transfer ? next : each)),
  });
}

function outcomeOf(state: PoolState, transfer: Transfer): 'accepted' | 'returned' | undefined {
  const theirs = state.peers.get(transfer.to)?.allocation;
  if (theirs?.incarnation === transfer.incarnation) {
    if (isAccepted(theirs.allocation.accepted, transfer)) return 'accepted';
    const isNextRun = isCommitted(theirs) && theirs.session > transfer.session;
    if (isNextRun && receivedBytes(state, theirs, transfer) > state.recordMaxBytes) return 'returned';
  }

  const newOwner = state.newOwners.get(transfer.incarnation);
  const heir = state.allocation.takenOver.includes(transfer.incarnation)
    ? state.allocation
    : state.peers.get(newOwner ?? '')?.allocation?.allocation;
  if (heir === undefined) return undefined;
  return isAccepted(heir.accepted, transfer) ? 'accepted' : 'returned';
}

const isAccepted = (accepted: readonly AcceptedTransfer[], transfer: Transfer): boolean =>
  accepted.some(({ id }) => id === transfer.id);

/** Accepts transfers that other hosts offer us. */
export function acceptTransfers(state: PoolState): void {
  for (const [donor, { allocation: record }] of state.peers) {
    if (record === undefined || !isCommitted(record) || !state.sharesLineage(record)) continue;
    // A census finds the blocks that an incarnation was still offering at its end.
    if (state.hasEnded(record.incarnation)) continue;
    for (const transfer of record.allocation.transfers)
      if (isForUs(state, transfer)) take(state, donor, record, transfer);
  }
}

/** Whether this run of this host may accept the transfer, and has not done so yet. */
function isForUs(state: PoolState, transfer: Transfer): boolean {
  const isToUs =
    transfer.to === state.self &&
    transfer.incarnation === state.incarnation &&
    transfer.session === state.session;
  return isToUs && !isAccepted(state.allocation.accepted, transfer);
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

/** Forgets the accepted transfers that their donors no longer offer. */
export function forgetAccepted(state: PoolState): void {
  if (!state.members.has(state.self)) return;
  const accepted = state.allocation.accepted.filter((entry) => mayBeOffered(state, entry));
  if (accepted.length < state.allocation.accepted.length) state.change({ accepted });
}

/** A host that takes a donor over does not repeat its offers. */
function mayBeOffered(
  state: PoolState,
  { id, donor, donorIncarnation, donorRev }: AcceptedTransfer,
): boolean {
  if (state.hasEnded(donorIncarnation)) return false;
  const owner = state.owners().find(({ record }) => record.incarnation === donorIncarnation);
  if (owner !== undefined) {
    const { allocation } = owner.record;
    const isSince = isCommitted(owner.record) && allocation.rev > donorRev;
    return !isSince || allocation.transfers.some((transfer) => transfer.id === id);
  }

  // A silent member may be the donor under a new name.
  if (!state.members.has(donor)) return state.silentMembers().length > 0;
  return (state.peers.get(donor)?.allocation?.incarnation ?? 0) === 0;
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
  const choices = blocks.map((block): Transfer => ({ id, block, to, incarnation, session }));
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
