/**
 * Sizes the blocks of a closed cluster. A host asks for about as many addresses as it uses, so most of the
 * subnet stays free with a few hosts. That part is the reserve. Up to three hosts hold it, so that it
 * outlives the failure of two.
 */
import type { Owned } from '../allocation.ts';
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

/** The host to ask for half of its free addresses, if this host should become a holder. */
export function reserveDonor(
  state: PoolState,
  members: Members,
  alive: ReadonlySet<string>,
): string | undefined {
  const all = state.owners();
  const hasBlocks = ({ record }: Owned): boolean => record.allocation.own.length > 0;
  // Every host knows every network. One that does not use it holds no reserve, unless hosts that come and go
  // need one.
  const isNeeded = all.some((each) => each.record.role === 'ephemeral' && hasBlocks(each));
  const eligible = all.filter(
    (each) =>
      each.record.role === 'node' || (each.record.role === 'permanent' && (isNeeded || hasBlocks(each))),
  );
  const rich = richHosts(state, alive);
  if (eligible.filter(({ name }) => rich.has(name)).length >= HOLDERS) return undefined;
  const isNode = ({ record }: Owned): number => Number(record.role === 'node');
  const [next] = eligible
    .filter(({ name }) => alive.has(name) && !rich.has(name))
    .sort((a, b) => isNode(a) - isNode(b) || members.compare(a.name, b.name));
  if (next?.name !== state.self) return undefined;
  const [richest] = all
    .filter(({ name }) => alive.has(name))
    .sort((a, b) => b.record.freeBits - a.record.freeBits);
  const isWorthIt = richest !== undefined && richest.record.freeBits > firstBits(state) + QUARTER_BITS + 1;
  return isWorthIt ? richest.name : undefined;
}
