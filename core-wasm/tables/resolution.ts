/**
 * Pending address resolutions: remembers the IP addresses for which the router has recently sent an ARP request or neighbour
 * solicitation, so that it knows when to report them as unreachable.
 *
 *   u32 hash tag of the address @0 (odd; 0 if free) · u32 time of the request in milliseconds @4
 *
 * The table is direct-mapped. A collision only causes one extra request for the displaced address.
 */
import { RESOLUTION_BASE, RESOLUTION_SLOTS } from '../memory/layout';
import { hash, hashMore } from '../memory/bytes';
import { nowMs } from '../memory/config';

/** An address that has not replied within this time is considered unreachable. */
const TIMEOUT_MS: u32 = 1000;
/** Minimum interval between two requests for the same address. */
const RETRY_MS: u32 = 5000;

let at: usize = 0;
let tag: u32 = 0;

function seek(network: u32, high: u64, low: u64): void {
  const place = hashMore(hashMore(hash(network), high), low);
  at = RESOLUTION_BASE + ((((place >> 52) as u32) & (RESOLUTION_SLOTS - 1)) << 3);
  tag = ((place >> 20) as u32) | 1;
}

/** Returns true, and records the time, if the caller should send a request for the address. */
export function resolutionStart(network: u32, high: u64, low: u64): bool {
  seek(network, high, low);
  if (load<u32>(at) == tag && nowMs() - load<u32>(at, 4) < RETRY_MS) return false;
  store<u32>(at, tag);
  store<u32>(at, nowMs(), 4);
  return true;
}

/** True if a request for the address was sent and has not timed out. */
export function resolutionIsPending(network: u32, high: u64, low: u64): bool {
  seek(network, high, low);
  return load<u32>(at) == tag && nowMs() - load<u32>(at, 4) < TIMEOUT_MS;
}
