/**
 * Fragment cache: remembers the result of the flow lookup for the first fragment of an IP packet, because later fragments carry
 * no ports.
 *
 *   u64 hash of network, addresses and IP identification @0 · u64 result @8: peer + 1, or the row of a balanced flow; 0: none
 *
 * The cache is direct-mapped. A collision costs at most one packet.
 */
import { FRAGMENT_BASE, FRAGMENT_SLOTS } from '../memory/layout';

function entryOf(packet: u64): usize {
  return FRAGMENT_BASE + (((packet >> 40) as u32) & (FRAGMENT_SLOTS - 1)) * 16;
}

/** Stores the lookup result `next` for the packet with this hash. A result of 0 never displaces another packet's entry. */
export function fragmentPut(packet: u64, next: u32): void {
  const entry = entryOf(packet);
  if (!next && load<u64>(entry) != packet) return;
  store<u64>(entry, packet);
  store<u64>(entry, next, 8);
}

export function fragmentNext(packet: u64): u32 {
  const entry = entryOf(packet);
  return load<u64>(entry) == packet ? (load<u64>(entry, 8) as u32) : 0;
}
