/**
 * The two records of a pool: a host's allocation, and a backup host's answer about its replica. range-pool.ts
 * defines the terms, and records.ts has the encoding.
 */
import type { Block } from './block.ts';

/**
 * A host that keeps a replica. Its `storeId` changes when it loses its disk, which shows that the replica is
 * gone.
 */
export interface BackupHost {
  readonly name: string;
  readonly incarnation: number;
  readonly storeId: number;
}

/** A block that has left its donor's allocation and belongs to the receiver once that has accepted it. */
export interface Transfer {
  readonly id: number;
  readonly block: Block;
  readonly to: string;
  /** The receiver's incarnation. */
  readonly incarnation: number;
  /**
   * Only this session of the receiver may accept the transfer. A later one may have forgotten that it was
   * accepted.
   */
  readonly session: number;
}

/** An accepted transfer, remembered for as long as its donor may still offer it. */
export interface AcceptedTransfer {
  readonly id: number;
  readonly donor: string;
  readonly donorIncarnation: number;
  /** Revision of the donor's allocation when it made the offer. */
  readonly donorRev: number;
}

export interface Allocation {
  /** Revision, incremented with each change. */
  readonly rev: number;
  /** An independent host lists none, and any other host one (independence.ts). */
  readonly backupHosts: readonly BackupHost[];
  readonly own: readonly Block[];
  readonly transfers: readonly Transfer[];
  readonly accepted: readonly AcceptedTransfer[];
  /** The incarnations that this host has taken over. They own nothing any more. */
  readonly takenOver: readonly number[];
  /** Parts of `own` that Docker's own IPAM allocates from. */
  readonly docker: readonly Block[];
}

/** Identifies the creation of a pool. Pools that were created separately must not be mixed. */
export interface Lineage {
  /** Wall clock, ms since 1970. */
  readonly atMs: number;
  readonly origin: string;
}

export const isSameLineage = (a: Lineage, b: Lineage): boolean => a.atMs === b.atMs && a.origin === b.origin;

/** The earlier creation wins, then the lower name. */
export const isEarlier = (a: Lineage, b: Lineage): boolean =>
  a.atMs !== b.atMs ? a.atMs < b.atMs : a.origin < b.origin;

/**
 * The role of a member in a pool. Permanent hosts hold the reserve, Nodes hold it if there
 * are too few of those, and ephemeral hosts never do (reserve.ts).
 */
export const ROLES = ['permanent', 'node', 'ephemeral'] as const;
export type Role = (typeof ROLES)[number];

/** One round of a census (census.ts). */
export interface CensusMark {
  readonly id: number;
  /** `Members.hash` of the leader. */
  readonly hash: bigint;
  readonly isAsking: boolean;
}

/** A host's own record. */
export interface AllocationRecord {
  /** Increases with every start, every reset and every declined transfer. */
  readonly session: number;
  readonly storeId: number;
  /** 0 while the host has no allocation. */
  readonly incarnation: number;
  readonly lineage: Lineage | undefined;
  /** Revision of the last committed change. */
  readonly committedRev: number;
  /** The binary logarithm of the number of free addresses, rounded down, or -1 if there are none. */
  readonly freeBits: number;
  readonly role: Role;
  /** The host asks its backup host to drop the replica. */
  readonly wantsRelease?: true;
  readonly census?: CensusMark;
  readonly allocation: Allocation;
}

/** A record with the name of its author. */
export interface Owned {
  readonly name: string;
  readonly record: AllocationRecord;
}

/**
 * A backup host's answer to the owner of a replica.
 * - `stored`: the backup host has stored the revision that it names.
 * - `restore`: the owner has an outdated allocation, and must adopt the replica.
 */
export type ReplicaStatus = 'stored' | 'restore';

export interface ReplicaRecord {
  readonly owner: string;
  readonly status: ReplicaStatus;
  /** Session of the owner that this answers. */
  readonly session: number;
  readonly incarnation: number;
  readonly lineage: Lineage;
  /** The host that wrote this record. */
  readonly backupHost: BackupHost;
  /** The backup host keeps no replica of this revision or an earlier one. */
  readonly isReleased?: true;
  /** The revision of the replica. The replica itself, `allocation`, is omitted if the status is `stored`. */
  readonly rev: number;
  readonly allocation: Allocation | undefined;
}

export const NO_ALLOCATION: Allocation = {
  rev: 0,
  backupHosts: [],
  own: [],
  transfers: [],
  accepted: [],
  takenOver: [],
  docker: [],
};

/** Whether all changes in the record are committed. */
export const isCommitted = (record: AllocationRecord): boolean =>
  record.incarnation !== 0 && record.committedRev >= record.allocation.rev;

/** Whether the host has joined the pool (independence.ts), but has no blocks. */
export const isEmpty = ({ incarnation, allocation: { own, transfers } }: AllocationRecord): boolean =>
  incarnation !== 0 && own.length === 0 && transfers.length === 0;

export const isBackupHost = (allocation: Allocation, backupHost: BackupHost): boolean =>
  allocation.backupHosts.some((each) => isSameBackupHost(each, backupHost));

export const isSameBackupHost = (a: BackupHost, b: BackupHost): boolean =>
  a.name === b.name && a.incarnation === b.incarnation && a.storeId === b.storeId;

/** Whether a backup host's record shows the same allocation and disk, so that it still has its replicas. */
export const keepsReplicas = (backupHost: BackupHost, record: AllocationRecord): boolean =>
  backupHost.incarnation === record.incarnation && backupHost.storeId === record.storeId;

/** The hosts that wait for the next revision of an allocation. */
export function partnersOf({ transfers, accepted, backupHosts }: Allocation): Set<string> {
  return new Set([
    ...transfers.map(({ to }) => to),
    ...accepted.map(({ donor }) => donor),
    ...backupHosts.map(({ name }) => name),
  ]);
}

/** The other host of each transfer that was offered or accepted since an earlier revision. */
export function newPartnersOf({ transfers, accepted }: Allocation, before: Allocation): string[] {
  return [
    ...transfers.flatMap((each) => (before.transfers.includes(each) ? [] : each.to)),
    ...accepted.flatMap((each) => (before.accepted.includes(each) ? [] : each.donor)),
  ];
}
