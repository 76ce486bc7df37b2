/**
 * The subnets of all overlay networks in the cluster, including networks that this host is not attached to.
 * The router uses them so that traffic from an encrypted network to another overlay network never leaves
 * through the host link.
 *
 *   u64[2] mask @0 · u64[2] address @16 (IPv4-mapped) · u32 used @32
 */
import { equal } from '../memory/bytes';
import { STATE_SUBNETS, SUBNET_BASE, SUBNET_MAX, SUBNET_SIZE } from '../memory/layout';
import { MAPPED_BITS, maskOf } from './gateway';
import { isMapped } from './neighbour';
import { invalidate, subnetsTag } from './flow-cache/tags';

const ADDRESS: usize = 16;
const USED: usize = 32;

function rowAt(index: u32): usize {
  return SUBNET_BASE + index * SUBNET_SIZE;
}

/**
 * Cache of the last lookup. A lookup scans all rows, and consecutive packets often have the same destination.
 */
let isCached: bool = false;
let cachedHigh: u64 = 0;
let cachedLow: u64 = 0;
let cachedResult: bool = false;

/** True if any subnet contains the IP address, which is passed as two 64-bit halves. */
export function subnetsContain(high: u64, low: u64): bool {
  if (isCached && high == cachedHigh && low == cachedLow) return cachedResult;
  isCached = true;
  cachedHigh = high;
  cachedLow = low;
  cachedResult = false;
  for (let index = load<u32>(STATE_SUBNETS); !cachedResult && index-- != 0;) {
    const row = rowAt(index);
    const differs =
      ((high ^ load<u64>(row, ADDRESS)) & load<u64>(row)) |
      ((low ^ load<u64>(row, ADDRESS + 8)) & load<u64>(row, 8));
    cachedResult = differs == 0 && load<u32>(row, USED) != 0;
  }
  return cachedResult;
}

/**
 * Stores a subnet. `address` points to 16 bytes, and `prefix` is the prefix length in the address's own
 * family. Returns false if an argument is out of range.
 */
export function subnetPut(index: u32, prefix: u32, address: usize): bool {
  const high = load<u64>(address);
  const low = load<u64>(address, 8);
  const isIpv6 = !isMapped(high, low);
  if (index >= SUBNET_MAX || prefix > (isIpv6 ? 128 : 32)) return false;
  const bits = isIpv6 ? prefix : prefix + MAPPED_BITS;
  const row = rowAt(index);
  isCached = false;
  const maskHigh = maskOf(min(bits, 64));
  const maskLow = maskOf(bits > 64 ? bits - 64 : 0);
  const isSame =
    load<u64>(row) == maskHigh && load<u64>(row, 8) == maskLow && equal(row + ADDRESS, address, 16);
  // Only an added subnet can forbid a packet, so a removal invalidates no cache entry.
  if (!isSame || !load<u32>(row, USED)) invalidate(subnetsTag());
  store<u64>(row, maskHigh);
  store<u64>(row, maskLow, 8);
  store<u64>(row, high, ADDRESS);
  store<u64>(row, low, ADDRESS + 8);
  store<u32>(row, 1, USED);
  if (index >= load<u32>(STATE_SUBNETS)) store<u32>(STATE_SUBNETS, index + 1);
  return true;
}

/** Returns false if the index is out of range. */
export function subnetDelete(index: u32): bool {
  if (index >= SUBNET_MAX) return false;
  isCached = false;
  store<u32>(rowAt(index), 0, USED);
  let end = load<u32>(STATE_SUBNETS);
  while (end && !load<u32>(rowAt(end - 1), USED)) end--;
  store<u32>(STATE_SUBNETS, end);
  return true;
}
