/** The part of a host's state in a pool that survives a restart. */
import type { Allocation, Lineage } from '../allocation.ts';
import type { Block } from '../block.ts';

/** A copy of another host's allocation. */
export interface Replica {
  incarnation: number;
  session: number;
  beat: number;
  allocation: Allocation;
  /**
   * The revision of our allocation that lists the owner's first transfer. We answer the owner only once that
   * is committed.
   */
  fromRev: number;
  /** The owner has announced this incarnation, so it has received its first block. */
  isRegistered: boolean;
  /** This host is the root's observer, and has promised the successor not to renew the root's lease again. */
  isPromised: boolean;
  /** Its owner has announced another incarnation. */
  hasEnded: boolean;
  /** An operator requested a takeover. */
  isReclaimRequested: boolean;
  /** Present if the allocation has no lease. It is taken over when this key is no longer a member. */
  ownerKey?: string;
}

/** The latest revision of an allocation whose replica this host has dropped at its owner's request. */
export interface Release {
  readonly incarnation: number;
  readonly rev: number;
}

/** A lease that is saved for the next run (resumption.ts). Its times are wall-clock times. */
export interface SavedLease {
  readonly savedAtMs: number;
  readonly untilMs: number;
  /** The committed blocks. */
  readonly blocks: readonly Block[];
  /** A host other than this one and its backup host was alive, and would know of a takeover. */
  readonly hadWitnesses: boolean;
}

export interface SavedPool {
  readonly session: number;
  readonly storeId: number;
  readonly incarnation: number;
  readonly lineage: Lineage | undefined;
  readonly allocation: Allocation;
  readonly isSettled: boolean;
  readonly retained: readonly string[];
  readonly wasUnbound?: boolean;
  readonly replicas: ReadonlyMap<string, Readonly<Replica>>;
  readonly lease?: SavedLease;
  readonly inherited?: readonly Block[];
  readonly isLeaseless?: boolean;
  readonly released?: ReadonlyMap<string, Release>;
  readonly prunable?: readonly number[];
  readonly share?: Block;
  readonly expected?: Lineage;
  readonly formerDocker?: Block;
}
