/**
 * Addresses that the router has asked for lately, so that it knows when to give up.
 *
 *   u32 tag of the address, odd, 0: free @0 · u32 millisecond of the question @4
 *
 * An address has one place, by its hash, and takes it from another one: that is asked for once more than needed.
 */
import { RESOLUTION_BASE, RESOLUTION_SLOTS } from '../memory/layout';
import { hash, hashMore } from '../memory/bytes';
import { nowMs } from '../memory/config';

/** Whoever has not answered by then is not there. */
const TIMEOUT_MS: u32 = 1000;
/** After that the address is asked for again. */
const RETRY_MS: u32 = 5000;

let at: usize = 0;
let tag: u32 = 0;

function seek(network: u32, high: u64, low: u64): void {
  const place = hashMore(hashMore(hash(network), high), low);
  at = RESOLUTION_BASE + ((((place >> 52) as u32) & (RESOLUTION_SLOTS - 1)) << 3);
  tag = ((place >> 20) as u32) | 1;
}

/** It is time to ask for the address, and this is noted. */
export function resolutionStart(network: u32, high: u64, low: u64): bool {
  seek(network, high, low);
  if (load<u32>(at) == tag && nowMs() - load<u32>(at, 4) < RETRY_MS) return false;
  store<u32>(at, tag);
  store<u32>(at, nowMs(), 4);
  return true;
}

/** There may be an answer yet. */
export function resolutionIsPending(network: u32, high: u64, low: u64): bool {
  seek(network, high, low);
  return load<u32>(at) == tag && nowMs() - load<u32>(at, 4) < TIMEOUT_MS;
}
