/**
 * The service block: the part of a subnet from which services get their virtual IPs.
 *
 * The block follows from the subnet alone, so all hosts know it without a record. It stays part of the pool,
 * because a container may request any address, and a network without services may fill its whole subnet.
 * Hosts only allocate and transfer it last. Operators choose static addresses mostly at the two ends of a
 * subnet, so the block is the third quarter, or the end of that quarter.
 */
import { endOf, halves, holds } from './block.ts';
import type { Block } from './block.ts';

/** A subnet with fewer addresses needs them all for its containers. */
const SUBNET_MIN_BITS = 5;
const BLOCK_MAX_BITS = 12;

export const SUBNET_MIN_ADDRESSES = 2 ** SUBNET_MIN_BITS;

/** `part` is the part of the subnet that is divided into ranges. Undefined if it is too small. */
export function serviceBlockOf(part: Block): Block | undefined {
  if (part.bits < SUBNET_MIN_BITS) return undefined;

  const [, upperHalf] = halves(part);
  const [quarter] = halves(upperHalf);
  const bits = Math.min(quarter.bits, BLOCK_MAX_BITS);
  return { base: endOf(quarter) - (1n << BigInt(bits)), bits };
}

/** A bitmap of those addresses that are in the service block, lowest bit first. It has at most 512 bytes. */
export function encodeBitmap(block: Block, addresses: readonly bigint[]): Uint8Array {
  const bitmap = new Uint8Array(2 ** block.bits / 8);
  for (const address of addresses.filter((each) => holds(block, each))) {
    const offset = Number(address - block.base);
    bitmap[offset >> 3]! |= 1 << (offset & 7);
  }
  return bitmap;
}

/** A bitmap of another size is malformed or describes another subnet, and counts as empty. */
export function decodeBitmap(block: Block, bitmap: Uint8Array): bigint[] {
  const addresses: bigint[] = [];
  if (bitmap.length * 8 !== 2 ** block.bits) return addresses;

  for (let offset = 0; offset < bitmap.length * 8; offset++)
    if (bitmap[offset >> 3]! & (1 << (offset & 7))) addresses.push(block.base + BigInt(offset));
  return addresses;
}
