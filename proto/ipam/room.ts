/**
 * Computes whether an allocation fits into its own record, and into the longer replica record of its backup
 * host. For a transfer, the donor and the receiver get the same result, because both use the receiver's
 * record.
 */
import type { Family } from '../prefix.ts';
import type { Block } from './block.ts';
import { merge } from './block.ts';
import type { Allocation, AllocationRecord, Transfer } from './allocation.ts';
import { encodeReplicaRecord } from './records.ts';

/**
 * A record may have 1,024 bytes. The difference is reserved for a backup host's name and for future
 * fields.
 */
export const RECORD_MAX_BYTES = 900;
/**
 * Small blocks are added only while a record stays below this share of its limit, so that it has room for
 * transfers.
 */
export const ROOMY = 2 / 3;
/** The longest node name. */
const LONG_NAME = 'x'.repeat(128);
const LIST_MAX = 200;

/** Size of the longest record with this allocation; Infinity if it cannot be encoded. */
export function bytesOf(
  host: string,
  { session, incarnation, lineage, allocation }: AllocationRecord,
  family: Family,
): number {
  const lists = [allocation.own, allocation.transfers, allocation.accepted, allocation.takenOver];
  if (lineage === undefined || lists.some((list) => list.length >= LIST_MAX)) return Infinity;
  const backupHost = { name: LONG_NAME, incarnation, storeId: 0 };
  const reported = {
    owner: host,
    status: 'restore',
    rev: allocation.rev,
  } as const;
  return encodeReplicaRecord({ ...reported, session, incarnation, lineage, backupHost, allocation }, family)
    .length;
}

/** The receiver's allocation after a transfer. `incarnation` and `rev` are those of the donor's record. */
export function withTransfer(
  { own, accepted }: Pick<Allocation, 'own' | 'accepted'>,
  { id, block }: Pick<Transfer, 'id' | 'block'>,
  donor: { readonly name: string; readonly incarnation: number; readonly rev: number },
): { readonly own: readonly Block[]; readonly accepted: Allocation['accepted'] } {
  const entry = { id, donor: donor.name, donorIncarnation: donor.incarnation, donorRev: donor.rev };
  return { own: merge([...own, block]), accepted: [...accepted, entry] };
}
