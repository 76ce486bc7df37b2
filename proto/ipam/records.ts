/**
 * The two records of a pool (scope 0), each owned by its author.
 *
 * Allocation (table 13, key = network id 16 bytes, u8 family):
 *
 *     u8 version 1 · u8 flags · session varint · store id u32 · incarnation u32 · [lineage: ms varint, origin
 *     text] · unused varint · committed revision varint · u8 free bits + 1 · allocation · u8 role · [census:
 *     id u32, hash u64]
 *
 *     flags: 1 and 8 has lineage, 16 wants release, 32 always, 64 has census, 128 leads the census
 *
 * Replica (table 14, key = the allocation's key, hash of the owner's name u64):
 *
 *     u8 version 1 · u8 status (0 stored, 1 restore) · u8 flags (2 has the allocation, 4 released) · owner
 *     text · session varint · incarnation u32 · lineage · backup host · unused varint · rev varint ·
 *     [allocation]
 *
 * Parts:
 *
 *     allocation  = rev varint · unused u8 · u8 n · n × backup host · blocks own · u8 n · n × transfer ·
 *                   u8 n · n × accepted · u8 n · n × taken-over incarnation u32 · blocks docker
 *     backup host = name text · incarnation u32 · store id u32
 *     blocks      = varint n · n × block
 *     block       = u8 prefix length · its whole bytes
 *     transfer    = id u32 · block · to text · incarnation u32 · session varint · unused u8
 *     accepted    = id u32 · donor text · incarnation u32 · rev varint
 *
 * Unused fields are written as 0, and ignored. Later versions may append fields.
 * Readers throw nothing but WireError.
 */
import { ByteReader, ByteWriter, WireError, encodeText } from '../bytes.ts';
import { widthOf } from '../prefix.ts';
import type { Family } from '../prefix.ts';
import { Hash64 } from '../state/records/hash.ts';
import { OWNER_MAX_BYTES } from '../state/wire/messages.ts';
import type { Block } from './block.ts';
import { merge } from './block.ts';
import type {
  Allocation,
  AllocationRecord,
  Transfer,
  BackupHost,
  Lineage,
  AcceptedTransfer,
  ReplicaRecord,
  ReplicaStatus,
} from './allocation.ts';
import { ROLES } from './allocation.ts';

const VERSION = 1;
const POOL_KEY_BYTES = 17;
const BLOCKS_MAX = 256;
const STATUSES: readonly ReplicaStatus[] = ['stored', 'restore'];
const UNUSED = 0;
const FLAG = { lineage: 1 | 8, wantsRelease: 16, role: 32, census: 64, isAsking: 128 } as const;
const REPLICA_FLAG = { allocation: 2, isReleased: 4 } as const;

/** `networkId`: 16 bytes. */
export const allocationKey = (networkId: Uint8Array, family: Family): Uint8Array =>
  new ByteWriter(POOL_KEY_BYTES).raw(networkId).u8(family).finish();

export const replicaKey = (pool: Uint8Array, owner: string): Uint8Array =>
  new ByteWriter(POOL_KEY_BYTES + 8)
    .raw(pool)
    .u64(new Hash64().bytes(encodeText(owner)).finish())
    .finish();

/** The pool key that a record key begins with; undefined if it is neither record's. */
export function poolOfKey(key: Uint8Array): Uint8Array | undefined {
  if (key.length !== POOL_KEY_BYTES && key.length !== POOL_KEY_BYTES + 8) return undefined;
  return key.subarray(0, POOL_KEY_BYTES);
}

export function encodeAllocationRecord(record: AllocationRecord, family: Family): Uint8Array {
  const { lineage, wantsRelease, role, census } = record;
  const flags =
    FLAG.role |
    (lineage ? FLAG.lineage : 0) |
    (wantsRelease ? FLAG.wantsRelease : 0) |
    (census ? FLAG.census : 0) |
    (census?.isAsking ? FLAG.isAsking : 0);
  const out = new ByteWriter(256).u8(VERSION).u8(flags);
  out.varint(record.session).u32(record.storeId).u32(record.incarnation);
  if (lineage !== undefined) writeLineage(out, lineage);
  out
    .varint(UNUSED)
    .varint(record.committedRev)
    .u8(record.freeBits + 1);
  writeAllocation(out, record.allocation, family);
  out.u8(ROLES.indexOf(role));
  if (census !== undefined) out.u32(census.id).u64(census.hash);
  return out.finish();
}

/**
 * Until 0.10.0: a host of 0.8.0 may lease its blocks. Its allocation record then lacks flag 32, or has flag 1
 * without flag 8.
 */
export function hasLease([version, flags = 0]: Uint8Array): boolean {
  return version === VERSION && ((flags & FLAG.role) === 0 || (flags & FLAG.lineage) === 1);
}

export function decodeAllocationRecord(bytes: Uint8Array, family: Family): AllocationRecord {
  const r = reader(bytes);
  const flags = r.u8();
  const [session, storeId, incarnation] = [r.varint(), r.u32(), r.u32()];
  const lineage = (flags & FLAG.lineage) === 0 ? undefined : readLineage(r);
  if ((incarnation === 0) !== (lineage === undefined))
    throw new WireError('a record must have both an incarnation and a lineage, or neither');
  r.varint();
  return {
    session,
    storeId,
    incarnation,
    lineage,
    committedRev: r.varint(),
    freeBits: Math.min(r.u8(), widthOf(family) + 1) - 1,
    allocation: readAllocation(r, family),
    // A role of a later version is given no duties.
    role: ROLES[r.u8()] ?? 'ephemeral',
    ...((flags & FLAG.wantsRelease) !== 0 && { wantsRelease: true }),
    ...((flags & FLAG.census) !== 0 && {
      census: { id: r.u32(), hash: r.u64(), isAsking: (flags & FLAG.isAsking) !== 0 },
    }),
  };
}

export function encodeReplicaRecord(record: ReplicaRecord, family: Family): Uint8Array {
  const { allocation, isReleased } = record;
  const out = new ByteWriter(256).u8(VERSION).u8(STATUSES.indexOf(record.status));
  out.u8((allocation ? REPLICA_FLAG.allocation : 0) | (isReleased ? REPLICA_FLAG.isReleased : 0));
  out.text(record.owner).varint(record.session).u32(record.incarnation);
  writeLineage(out, record.lineage);
  writeBackupHost(out, record.backupHost);
  out.varint(UNUSED).varint(record.rev);
  if (allocation !== undefined) writeAllocation(out, allocation, family);
  return out.finish();
}

export function decodeReplicaRecord(bytes: Uint8Array, family: Family): ReplicaRecord {
  const r = reader(bytes);
  const status = STATUSES[r.u8()];
  if (status === undefined) throw new WireError('unknown status of a replica');
  const flags = r.u8();
  const [owner, session, incarnation] = [r.text(OWNER_MAX_BYTES), r.varint(), r.u32()];
  const [lineage, backupHost] = [readLineage(r), readBackupHost(r)];
  r.varint();
  return {
    status,
    ...((flags & REPLICA_FLAG.isReleased) !== 0 && { isReleased: true }),
    owner,
    session,
    incarnation,
    lineage,
    backupHost,
    rev: r.varint(),
    allocation: (flags & REPLICA_FLAG.allocation) === 0 ? undefined : readAllocation(r, family),
  };
}

function reader(bytes: Uint8Array): ByteReader {
  const r = new ByteReader(bytes);
  if (r.u8() !== VERSION) throw new WireError('a later version');
  return r;
}

function writeLineage(out: ByteWriter, { atMs, origin }: Lineage): void {
  out.varint(atMs).text(origin);
}

const readLineage = (r: ByteReader): Lineage => ({ atMs: r.varint(), origin: r.text(OWNER_MAX_BYTES) });

function writeBackupHost(out: ByteWriter, { name, incarnation, storeId }: BackupHost): void {
  out.text(name).u32(incarnation).u32(storeId);
}

function readBackupHost(r: ByteReader): BackupHost {
  return { name: r.text(OWNER_MAX_BYTES), incarnation: r.u32(), storeId: r.u32() };
}

function writeAllocation(out: ByteWriter, allocation: Allocation, family: Family): void {
  out.varint(allocation.rev).u8(UNUSED).u8(allocation.backupHosts.length);
  for (const backupHost of allocation.backupHosts) writeBackupHost(out, backupHost);
  writeBlocks(out, allocation.own, family);
  out.u8(allocation.transfers.length);
  for (const { id, block, to, incarnation, session } of allocation.transfers) {
    writeBlock(out.u32(id), block, family);
    out.text(to).u32(incarnation).varint(session).u8(UNUSED);
  }
  out.u8(allocation.accepted.length);
  for (const { id, donor, donorIncarnation, donorRev } of allocation.accepted) {
    out.u32(id).text(donor).u32(donorIncarnation).varint(donorRev);
  }
  out.u8(allocation.takenOver.length);
  for (const incarnation of allocation.takenOver) out.u32(incarnation);
  writeBlocks(out, allocation.docker, family);
}

function readAllocation(r: ByteReader, family: Family): Allocation {
  const rev = r.varint();
  r.u8();
  return {
    rev,
    backupHosts: list(r.u8(), () => readBackupHost(r)),
    own: readBlocks(r, family),
    transfers: list(r.u8(), () => readTransfer(r, family)),
    accepted: list(r.u8(), () => readAccepted(r)),
    takenOver: list(r.u8(), () => r.u32()),
    docker: readBlocks(r, family),
  };
}

/** Bounded by the input, because every entry reads at least one byte or throws. */
function list<T>(count: number, entry: () => T): T[] {
  const entries: T[] = [];
  for (let i = 0; i < count; i++) entries.push(entry());
  return entries;
}

function readTransfer(r: ByteReader, family: Family): Transfer {
  const id = r.u32();
  const block = readBlock(r, family);
  const [to, incarnation, session] = [r.text(OWNER_MAX_BYTES), r.u32(), r.varint()];
  r.u8();
  return { id, block, to, incarnation, session };
}

const readAccepted = (r: ByteReader): AcceptedTransfer => ({
  id: r.u32(),
  donor: r.text(OWNER_MAX_BYTES),
  donorIncarnation: r.u32(),
  donorRev: r.varint(),
});

function writeBlocks(out: ByteWriter, blocks: readonly Block[], family: Family): void {
  out.varint(blocks.length);
  for (const block of blocks) writeBlock(out, block, family);
}

function readBlocks(r: ByteReader, family: Family): Block[] {
  return merge(list(r.varint(BLOCKS_MAX), () => readBlock(r, family)));
}

function writeBlock(out: ByteWriter, { base, bits }: Block, family: Family): void {
  const width = widthOf(family);
  const length = width - bits;
  out.u8(length);
  for (let i = 0; i * 8 < length; i++) out.u8(Number((base >> BigInt(width - 8 - i * 8)) & 0xffn));
}

function readBlock(r: ByteReader, family: Family): Block {
  const width = widthOf(family);
  const length = r.u8();
  if (length > width) throw new WireError('prefix longer than its address');
  const bits = width - length;
  let base = 0n;
  for (let i = 0; i * 8 < length; i++) base |= BigInt(r.u8()) << BigInt(width - 8 - i * 8);
  if (base % (1n << BigInt(bits)) !== 0n) throw new WireError('host bits in a prefix');
  return { base, bits };
}
