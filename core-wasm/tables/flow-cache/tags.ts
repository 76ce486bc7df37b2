/**
 * Invalidates cache entries by their dependencies. A tag names a part of the tables that a decision has read,
 * whether the row existed or not. stages/cache/dependencies.ts gives each entry its tags, and code that
 * changes a table invalidates the tag of the change. A new table that the guard or decide stage reads needs a
 * tag here.
 *
 * A tag is a keyed 32-bit hash. A collision only invalidates an entry needlessly.
 */
import { hash, hashMore } from '../../memory/bytes';
import { count } from '../../memory/count';
import { COUNTER_CACHE_INVALIDATED } from '../../memory/counters';
import { cacheAt, cacheCount, cacheListed, cacheRemove } from './flow-cache';
import { firstLink, linkSlot, nextLink } from './tag-index';
import { PEER_IP, peerAt } from '../peer';

const PORT: u64 = 1;
const NETWORK: u64 = 2;
const MAC: u64 = 3;
const ADDRESS: u64 = 4;
const FROM_PEER: u64 = 5;
const TO_PEER: u64 = 6;
const GATEWAYS: u64 = 7;
const SUBNETS: u64 = 8;
const PROBE: u64 = 9;
const MARK: u64 = 10;
const BACKENDS: u64 = 11;
/**
 * Connections have their own hash chains, so that a new connection never scans the long chain of a port or
 * network.
 */
const CONNECTION_BIT: u32 = 0x8000_0000;

function tagOf(kind: u64, value: u64): u32 {
  return (hashMore(hash(kind), value) >> 33) as u32;
}

/** The port's row, binding, policy and interface, and whether it has clients of services. */
export function portTag(port: u32): u32 {
  return tagOf(PORT, port);
}

export function networkTag(network: u32): u32 {
  return tagOf(NETWORK, network);
}

/** The FDB entry with this key. */
export function macTag(key: u64): u32 {
  return tagOf(MAC, key);
}

/** The meaning of an IP address in a network: its neighbour entry and its services. */
export function addressTag(network: u32, high: u64, low: u64): u32 {
  return tagOf(ADDRESS, hashMore(hashMore(hash(network), high), low));
}

/**
 * Peers are tagged by their underlay address, because keys and return paths identify them by that address.
 */
function peerHash(peer: u32): u64 {
  return hashMore(hash(load<u64>(peerAt(peer), PEER_IP)), load<u64>(peerAt(peer), PEER_IP + 8));
}

export function fromPeerTag(peer: u32): u32 {
  return tagOf(FROM_PEER, peerHash(peer));
}

export function toPeerTag(peer: u32): u32 {
  return tagOf(TO_PEER, peerHash(peer));
}

/** The entry that answers the peer's probes. */
export function probeTag(peer: u32): u32 {
  return tagOf(PROBE, peerHash(peer));
}

/** A mark of marks.ts. */
export function markTag(mark: u32): u32 {
  return tagOf(MARK, mark);
}

/** The backends of the service in this row. */
export function backendsTag(service: usize): u32 {
  return tagOf(BACKENDS, service);
}

/** The whole gateway table, because a route lookup reads all its rows. */
export function gatewaysTag(): u32 {
  return tagOf(GATEWAYS, 0);
}

/** The whole subnet table. */
export function subnetsTag(): u32 {
  return tagOf(SUBNETS, 0);
}

/** Hashes one end of a connection for `connectionTag`. The port is in network byte order. */
export function endpointHash(high: u64, low: u64, port: u32): u64 {
  return hashMore(hashMore(hash(port), high), low);
}

/** All connection tracking rows for the packets between two ends, in both directions and in any network. */
export function connectionTag(protocol: u32, one: u64, other: u64): u32 {
  return ((hashMore(one + other, protocol) >> 32) as u32) | CONNECTION_BIT;
}

/** Removes the entries that depend on a tag. */
export function invalidate(tag: u32): void {
  if (cacheCount() == 0) return;
  let link = firstLink(tag);
  while (link) {
    const next = nextLink(link);
    cacheRemove(cacheAt(linkSlot(link)));
    count(COUNTER_CACHE_INVALIDATED, 1);
    link = next;
  }
}

export function invalidatePeer(peer: u32): void {
  invalidate(fromPeerTag(peer));
  invalidate(toPeerTag(peer));
}

export function invalidateAll(): void {
  count(COUNTER_CACHE_INVALIDATED, cacheCount());
  while (cacheCount()) cacheRemove(cacheListed(cacheCount() - 1));
}
