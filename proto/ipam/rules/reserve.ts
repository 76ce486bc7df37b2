/**
 * Sizes the blocks. A host asks for about as many addresses as it uses, so most of the
 * subnet stays free with a few hosts. That part is the reserve. Up to three hosts hold it, so that it
 * outlives the failure of two.
 *
 * A permanent host that does not use the network is a standby. It keeps only a sixteenth of the subnet, so
 * that it can start containers after the others have failed. As a holder, a sleeping laptop would keep half
 * of it.
 */
import type { Allocation, AllocationRecord, Owned } from '../allocation.ts';
import { total } from '../block.ts';
import type { Members } from '../members.ts';
import type { PoolState } from '../state/pool-state.ts';

const HOLDERS = 3;
/**
 * A first block has 2^5 addresses or 1/2^10 of the subnet if that is more, but at most 1/2^7 of the subnet.
 */
const FIRST_BITS = 5;
const FIRST_SHARE_MIN_BITS = 10;
const FIRST_SHARE_MAX_BITS = 7;
/** A holder has at least a quarter of the richest host's free addresses, and at least four first blocks. */
const QUARTER_BITS = 2;
const SIXTEENTH_BITS = 4;

export interface ReserveRequest {
  readonly to: string;
  /** The size of the block. The default is half of the donor's free addresses. */
  readonly bits?: number;
  /** Candidates ask in turns, starting at 0, because a record does not show whether its host will ask. */
  readonly turn: number;
}

export function firstBits({ shared: { bits } }: PoolState): number {
  const wanted = Math.max(FIRST_BITS, bits - FIRST_SHARE_MIN_BITS);
  // One of two addresses may be the broadcast address.
  return Math.max(1, Math.min(wanted, bits - FIRST_SHARE_MAX_BITS));
}

/** The size of the next block to ask for, which at most doubles the allocation. */
export function nextBlockBits(state: PoolState): number {
  return Math.max(firstBits(state), total(state.allocation.own).toString(2).length - 1);
}

/** The hosts that have enough free addresses to count as holders. Absent ones count too. */
export function richHosts(state: PoolState, alive: ReadonlySet<string>): Set<string> {
  const all = state.owners();
  const most = Math.max(...all.map(({ name, record }) => (alive.has(name) ? record.freeBits : -1)));
  const least = Math.max(most - QUARTER_BITS, firstBits(state) + QUARTER_BITS);
  return new Set(all.flatMap(({ name, record }) => (record.freeBits >= least ? name : [])));
}

const standbyBits = ({ shared }: PoolState): number => Math.max(1, shared.bits - SIXTEENTH_BITS);

/** The number of addresses that the standbys of a network keep together. */
export const standbyTotal = (state: PoolState): bigint => BigInt(HOLDERS - 1) << BigInt(standbyBits(state));

const hasBlocks = ({ record }: Owned): boolean => record.allocation.own.length > 0;

/** A single address, which is all that some donors have left, is no share of the subnet. */
const hasShare = ({ own }: Allocation): boolean => total(own) > 1n;

/** The request that makes this host a holder or a standby, if it should become one. */
export function reserveRequest(
  state: PoolState,
  members: Members,
  alive: ReadonlySet<string>,
  isUser: boolean,
): ReserveRequest | undefined {
  const holder = holderRequest(state, members, alive, isUser);
  return holder?.turn === 0 ? holder : (standbyRequest(state, members, alive) ?? holder);
}

function holderRequest(
  state: PoolState,
  members: Members,
  alive: ReadonlySet<string>,
  isUser: boolean,
): ReserveRequest | undefined {
  const all = state.owners();
  // Hosts that come and go need a reserve, even on permanent hosts that do not use the network.
  const isNeeded = all.some((each) => each.record.role === 'ephemeral' && hasBlocks(each));
  if (members.role === 'permanent' && !isNeeded && !isUser) return undefined;
  const eligible = all.filter(
    (each) =>
      each.record.role === 'node' || (each.record.role === 'permanent' && (isNeeded || hasBlocks(each))),
  );
  const rich = richHosts(state, alive);
  if (eligible.filter(({ name }) => rich.has(name)).length >= HOLDERS) return undefined;
  const isNode = ({ record }: Owned): number => Number(record.role === 'node');
  const turn = eligible
    .filter(({ name }) => alive.has(name) && !rich.has(name))
    .sort((a, b) => isNode(a) - isNode(b) || members.compare(a.name, b.name))
    .findIndex(({ name }) => name === state.self);
  const [richest] = all
    .filter(({ name }) => alive.has(name))
    .sort((a, b) => b.record.freeBits - a.record.freeBits);
  const isWorthIt = richest !== undefined && richest.record.freeBits > firstBits(state) + QUARTER_BITS + 1;
  return turn >= 0 && isWorthIt ? { to: richest.name, turn } : undefined;
}

function standbyRequest(
  state: PoolState,
  members: Members,
  alive: ReadonlySet<string>,
): ReserveRequest | undefined {
  if (members.role !== 'permanent' || hasShare(state.allocation)) return undefined;
  const permanent = state.owners().filter(({ record }) => record.role === 'permanent');
  const wanted = HOLDERS - permanent.filter(({ record }) => hasShare(record.allocation)).length;
  const bits = standbyBits(state);
  const topOf = ({ record }: Owned): bigint => record.allocation.own.at(-1)?.base ?? 0n;
  const [donor] = state
    .others()
    .filter(({ name, record }) => alive.has(name) && record.freeBits >= Math.max(bits, QUARTER_BITS))
    .filter(({ record }) => total(record.allocation.own) > 1n << BigInt(bits))
    .sort((a, b) => Number(topOf(b) - topOf(a)));
  if (wanted <= 0 || donor === undefined) return undefined;
  const ahead = permanent.filter(
    ({ name, record }) =>
      alive.has(name) && !hasShare(record.allocation) && members.compare(name, state.self) < 0,
  );
  return {
    to: donor.name,
    bits: Math.min(bits, donor.record.freeBits - 1),
    turn: Math.floor(ahead.length / wanted),
  };
}

/** Whether a request is that of a standby, which gets the donor's highest free addresses. */
export function isForStandby(state: PoolState, requester: AllocationRecord, bits: number): boolean {
  return requester.role === 'permanent' && !hasShare(requester.allocation) && bits > firstBits(state);
}
