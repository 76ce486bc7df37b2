/** The part of a host's state in a pool that survives a restart. */
import type { Allocation, Lineage } from '../allocation.ts';
import type { Block } from '../block.ts';

/** A copy of another host's allocation. */
export interface Replica {
  readonly incarnation: number;
  session: number;
  allocation: Allocation;
  /** The allocation is taken over when this key is no longer a member. */
  readonly ownerKey: string;
}

/** The latest revision of an allocation whose replica this host has dropped at its owner's request. */
export interface Release {
  readonly incarnation: number;
  readonly rev: number;
}

export interface SavedPool {
  readonly session: number;
  readonly storeId: number;
  readonly incarnation: number;
  readonly lineage: Lineage | undefined;
  readonly allocation: Allocation;
  readonly replicas: ReadonlyMap<string, Readonly<Replica>>;
  readonly inherited?: readonly Block[];
  readonly released?: ReadonlyMap<string, Release>;
  readonly prunable?: readonly number[];
  readonly share?: Block;
  readonly expected?: Lineage;
  readonly formerDocker?: Block;
  readonly unconfirmedBy?: readonly number[];
  /** The keys of the members by name, if they are pinned (pinned-members.ts). */
  readonly pins?: ReadonlyMap<string, string>;
}
