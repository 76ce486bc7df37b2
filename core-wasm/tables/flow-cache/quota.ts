/**
 * Shares the flow cache among ports. A port owns the entries for the frames that its containers send, and for
 * the frames that they receive from peers and the host link.
 *
 * The second half of a port's quota is reserved for pairs of addresses that have few entries. One client
 * therefore cannot use up the quota of the server that it floods. Pairs are counted by a hash of their
 * addresses, in rows of this layout:
 *
 *   u32 entries @0 · u32 second until which the pair gets no entry @4
 */
import { nowSeconds } from '../../memory/config';
import { CACHE_OWNED_BASE, CACHE_PAIR_BASE } from '../../memory/layout';

export const CACHE_PORT_QUOTA: u32 = 8192;
const FEW_ENTRIES: u32 = 256;
const HELD_UNTIL: usize = 4;
/** The clock counts whole seconds, so a hold lasts between one and two seconds. */
const HOLD_SECONDS: u32 = 2;

function pairAt(pair: u32): usize {
  return CACHE_PAIR_BASE + (pair << 3);
}

/** The number of entries that the port owns. */
export function quotaUsed(port: u32): u32 {
  return load<u32>(CACHE_OWNED_BASE + (port << 2));
}

export function quotaIsTight(port: u32): bool {
  return quotaUsed(port) >= CACHE_PORT_QUOTA / 2;
}

export function quotaAllows(port: u32, pair: u32): bool {
  if (!quotaIsTight(port)) return true;
  return quotaUsed(port) < CACHE_PORT_QUOTA && load<u32>(pairAt(pair)) < FEW_ENTRIES;
}

export function quotaCount(port: u32, pair: u32, amount: i32): void {
  store<u32>(CACHE_OWNED_BASE + (port << 2), quotaUsed(port) + amount);
  store<u32>(pairAt(pair), load<u32>(pairAt(pair)) + amount);
}

/** Keeps new connections between a pair of addresses out of the cache for a moment. */
export function holdPair(pair: u32): void {
  store<u32>(pairAt(pair), nowSeconds() + HOLD_SECONDS, HELD_UNTIL);
}

export function pairIsHeld(pair: u32): bool {
  return nowSeconds() < load<u32>(pairAt(pair), HELD_UNTIL);
}
