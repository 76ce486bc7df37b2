/**
 * Arithmetic on the address blocks of one pool. A block is an aligned run of integers and has no family,
 * because the pool has one. proto/prefix.ts parses and formats the text.
 *
 * A range of addresses is a sorted list of disjoint blocks in which adjacent halves are merged, so equal sets
 * have equal lists.
 */
import { formatUnmapped, parseIp, parseSubnet, prefixAround, widthOf } from '../prefix.ts';
import type { Family } from '../prefix.ts';

export interface Block {
  /** The first address. */
  readonly base: bigint;
  /** Host bits: the block holds 2^bits addresses. */
  readonly bits: number;
}

const SIZES = Array.from({ length: 129 }, (_, bits) => 1n << BigInt(bits));
export const sizeOf = ({ bits }: Block): bigint => SIZES[bits]!;
/** The first address after the block. */
export const endOf = (block: Block): bigint => block.base + sizeOf(block);

export const holds = (block: Block, address: bigint): boolean =>
  address >= block.base && address < endOf(block);

/** Blocks are aligned, so two blocks are either disjoint or one contains the other. */
export const overlaps = (a: Block, b: Block): boolean =>
  a.base < b.base ? b.base < endOf(a) : a.base < endOf(b);

export const isInside = (inner: Block, outer: Block): boolean =>
  inner.bits <= outer.bits && holds(outer, inner.base);

export const anyHolds = (blocks: readonly Block[], address: bigint): boolean =>
  blocks.some((block) => holds(block, address));

/**
 * Users and tools mistake 10.42.7.0 and 10.42.7.255 for network and broadcast addresses, even in a /16.
 * The first address of an IPv6 /64 looks like the anycast address of its routers.
 */
export function looksSpecial(address: bigint, family: Family): boolean {
  if (family === 6) return BigInt.asUintN(64, address) === 0n;
  const last = address & 0xffn;
  return last === 0n || last === 0xffn;
}

export function halves({ base, bits }: Block): [Block, Block] {
  const half = bits - 1;
  return [
    { base, bits: half },
    { base: base + (1n << BigInt(half)), bits: half },
  ];
}

export function total(blocks: readonly Block[]): bigint {
  let sum = 0n;
  for (const block of blocks) sum += sizeOf(block);
  return sum;
}

/** The union of the blocks, in canonical form. */
export function merge(blocks: readonly Block[]): Block[] {
  const sorted = [...blocks].sort((a, b) => (a.base === b.base ? b.bits - a.bits : a.base < b.base ? -1 : 1));
  const merged: Block[] = [];
  for (const block of sorted) {
    const before = merged.at(-1);
    if (before !== undefined && isInside(block, before)) continue;
    merged.push(block);
    joinLast(merged);
  }
  return merged;
}

/** While the last two blocks of the list are the halves of a larger block, replaces them with that block. */
function joinLast(blocks: Block[]): void {
  for (;;) {
    const [low, high] = blocks.slice(-2);
    if (low === undefined || high === undefined || low.bits !== high.bits || endOf(low) !== high.base) return;
    const bits = low.bits + 1;
    if (low.base % (1n << BigInt(bits)) !== 0n) return;
    blocks.splice(-2, 2, { base: low.base, bits });
  }
}

/** The addresses of `blocks` that are not in `gone`. */
export function subtract(blocks: readonly Block[], gone: Block): Block[] {
  const left: Block[] = [];
  for (const block of blocks) {
    if (!overlaps(block, gone)) left.push(block);
    else if (!isInside(block, gone)) left.push(...around(block, gone));
  }
  return merge(left);
}

/**
 * Yields the blocks of `outer` that remain without `inner`. `inner` must be a smaller block inside `outer`.
 */
function* around(outer: Block, inner: Block): Generator<Block> {
  let rest = outer;
  while (rest.bits > inner.bits) {
    const [low, high] = halves(rest);
    const isLow = isInside(inner, low);
    yield isLow ? high : low;
    rest = isLow ? low : high;
  }
}

/** The addresses that are in both lists. */
export function intersect(a: readonly Block[], b: readonly Block[]): Block[] {
  const both: Block[] = [];
  for (const x of a) {
    for (const y of b) if (overlaps(x, y)) both.push(x.bits < y.bits ? x : y);
  }
  return merge(both);
}

/** Returns undefined if the text is not an address of that family. */
export function parseAddress(text: string, family: Family): bigint | undefined {
  const ip = parseIp(text);
  return ip?.family === family ? ip.value : undefined;
}

/**
 * The addresses of a subnet such as `10.42.0.0/16`. Undefined if the text is invalid or has host bits set.
 */
export function parseBlock(text: string): { block: Block; family: Family } | undefined {
  const prefix = parseSubnet(text);
  if (prefix === undefined) return undefined;
  const { family, first, length } = prefix;
  return { block: { base: first, bits: widthOf(family) - length }, family };
}

export const blockText = ({ base, bits }: Block, family: Family): string =>
  formatUnmapped(prefixAround({ family, value: base }, widthOf(family) - bits));

export const without = (blocks: readonly Block[], gone: readonly Block[]): Block[] =>
  gone.reduce((left, block) => subtract(left, block), [...blocks]);
