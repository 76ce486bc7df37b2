import type { Address } from '../env.ts';
import type { PushPullNode } from '../memberlist/messages.ts';
import type { MemberState } from './interface.ts';
import type { Timer } from './timer-heap.ts';
import type { Versions } from './versions.ts';

/**
 * The record of one node, this one included. Read-only, because the tables of several members in one process
 * may share it (test/sim/imaged-member-table.ts). Call `MemberTable.edit` to get a writable one.
 */
export interface Peer {
  readonly name: string;
  readonly addr: Address;
  /** The 4 or 16 bytes as announced, for forwarding. */
  readonly addrBytes: Uint8Array;
  /** null and empty mean the same, but are forwarded unchanged. */
  readonly meta: Uint8Array | null;
  readonly vsn: Versions;
  readonly incarnation: number;
  readonly state: MemberState;
  readonly stateChangeMs: number;
  /** The last `dead` message about the node was its own announcement of a stop. */
  readonly hasStopped?: boolean;
  readonly suspicion: Suspicion | undefined;
  readonly conflictAtMs: number;
  /** Position in the member table, maintained by the table. */
  readonly place: number;
}

/** A running suspicion (suspicions.ts). */
export interface Suspicion {
  readonly name: string;
  /** Moved forward by the time in which this host was stalled. */
  startMs: number;
  readonly minMs: number;
  readonly maxMs: number;
  readonly wanted: number;
  /** The accuser and the members that confirmed. */
  readonly from: Set<string>;
  /** When this host has pinged the suspect. */
  pingsMs: number[];
  timer?: Timer;
}

/** A record that belongs to one table. */
export type OwnPeer = { -readonly [K in keyof Peer]: Peer[K] };

/** True for a known node that is alive or suspect. Such nodes get pings and gossip. */
export function isUp(node: { readonly state: MemberState } | undefined): boolean {
  return node?.state === 'alive' || node?.state === 'suspect';
}

/** Index = the State number of a push/pull node. */
const WIRE_STATES = ['alive', 'suspect', 'dead', 'left'] as const;

/** The push/pull encoding of a record. */
export function nodeOf({ name, addr, addrBytes, incarnation, meta, state, vsn }: Peer): PushPullNode {
  const stateNumber = WIRE_STATES.indexOf(state);
  return { name, addr: addrBytes, incarnation, meta, port: addr.port, state: stateNumber, vsn };
}

export function addressKey({ ip, port }: Address): string {
  return `${ip} ${port}`;
}

export function isSameAddress(a: Address, b: Address): boolean {
  return a.port === b.port && a.ip === b.ip;
}
