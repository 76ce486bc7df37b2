/**
 * The records of a pool (one subnet of one network): a host's allocation and its replicas.
 *
 * Only the host itself changes its allocation. A change is committed once a backup host has it on disk, and hosts act
 * on committed changes only. So a replica contains everything that its owner gave away.
 */
import type { Block } from './block.ts';
import { merge } from './block.ts';

/** A host that keeps a replica. A host that lost its disk has a new `storeId`, because its replicas are lost too. */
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
  /** The receiver's incarnation. If `isFirst`, it begins with this transfer. */
  readonly incarnation: number;
  /** Only this session may accept it; an earlier one may have accepted it and forgotten that. */
  readonly session: number;
  readonly isFirst: boolean;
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
  /** Root of the tree of backup hosts: its own backup hosts have their replicas here. */
  readonly isRoot: boolean;
  /**
   * Empty for a single host. The root has a successor and an observer, in this order; other hosts have one backup host.
   */
  readonly backupHosts: readonly BackupHost[];
  readonly own: readonly Block[];
  readonly transfers: readonly Transfer[];
  readonly accepted: readonly AcceptedTransfer[];
  /** Incarnations that were taken over, here or by a host whose allocation was taken over here. They own nothing. */
  readonly closed: readonly number[];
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

/** A host's own record. */
export interface AllocationRecord {
  /** Increases with every start and every reset of the host. */
  readonly session: number;
  readonly storeId: number;
  /** 0: no allocation in this session yet. */
  readonly incarnation: number;
  readonly lineage: Lineage | undefined;
  /** Heartbeat counter. */
  readonly beat: number;
  /** Revision of the last committed change. */
  readonly committedRev: number;
  /** Free addresses as a power of two, rounded down; -1: none. */
  readonly freeBits: number;
  /** The host wants to resume its lease, and asks all hosts whether they know of a takeover (resumption.ts). */
  readonly needsWitnesses?: true;
  /** The host answers that question. Earlier versions do not. */
  readonly canWitness?: true;
  readonly allocation: Allocation;
}

/**
 * A backup host's answer. `stored`: the replica is up to date; `restore`: the owner lost its allocation or has an older
 * one, and must take the replica; `promised`: the observer answers this owner no more, so that the successor can take
 * over.
 */
export type ReplicaStatus = 'stored' | 'restore' | 'promised';

export interface ReplicaRecord {
  readonly owner: string;
  readonly status: ReplicaStatus;
  /** Session of the owner that this answers. */
  readonly session: number;
  readonly incarnation: number;
  readonly lineage: Lineage;
  /** The author. */
  readonly backupHost: BackupHost;
  /** The owner's last heartbeat. */
  readonly beat: number;
  /** An operator requested a takeover. */
  readonly isReclaimRequested: boolean;
  /** The replica; omitted while the owner is up to date. */
  readonly rev: number;
  readonly allocation: Allocation | undefined;
}

export const NO_ALLOCATION: Allocation = {
  rev: 0,
  isRoot: false,
  backupHosts: [],
  own: [],
  transfers: [],
  accepted: [],
  closed: [],
  docker: [],
};

/** Whether all changes in the record are committed. */
export const isCommitted = (record: AllocationRecord): boolean =>
  record.incarnation !== 0 && record.committedRev >= record.allocation.rev;

export const isBackupHost = (allocation: Allocation, backupHost: BackupHost): boolean =>
  allocation.backupHosts.some((each) => isSameBackupHost(each, backupHost));

export const isSameBackupHost = (a: BackupHost, b: BackupHost): boolean =>
  a.name === b.name && a.incarnation === b.incarnation && a.storeId === b.storeId;

/** Merges the allocation of an incarnation that was taken over, with its open transfers. */
export function inherit(successor: Allocation, incarnation: number, left: Allocation): Allocation {
  return {
    ...successor,
    own: merge([...successor.own, ...left.own]),
    transfers: [
      ...successor.transfers,
      ...left.transfers.filter(({ id }) => !successor.transfers.some((transfer) => transfer.id === id)),
    ],
    accepted: [
      ...successor.accepted,
      ...left.accepted.filter(({ id }) => !successor.accepted.some((each) => each.id === id)),
    ],
    closed: [...new Set([...successor.closed, ...left.closed, incarnation])],
  };
}
