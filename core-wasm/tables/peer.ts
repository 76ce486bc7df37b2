/**
 * The peer table: the VXLAN tunnel endpoints (VTEPs) of the other hosts.
 *
 *   sockaddr_in or sockaddr_in6 @0 · u32 unicast mark @28
 *   u8[16] address @32 (IPv4-mapped) · u32 flags @48 · u32 sockaddr length @52
 *   u32 largest payload @56 · u32 FDB rows @60 · u64 rx frames @64, rx bytes @72, tx frames @80, tx bytes @88
 *   u32 learnt FDB rows @96 · u32 sending session + 1 @100 · u32 row of the next hop (the peer itself or its
 *   relay) @104 u32 relay header @108 · u32 relay id @112 (0: no relaying) · u32 the peer's networks, as a
 *   bitmap of hashes @116 u32 largest frame that the kernel may send to the peer @120 (0: none) u32 1 if the
 *   peer may send to the fast path's port @124
 *
 * The sender of a datagram is identified by its source address alone, because VXLAN senders vary the source
 * port with the inner 5-tuple (RFC 7348).
 *
 * The address of a peer behind a port-translating router is a stand-in (proto/stand-in.ts). Once the router's
 * mapping is known, the sockaddr contains that address and port, and datagrams from there belong to the peer.
 */
import {
  MAPPING_HASH_BASE,
  PEER_BASE,
  PEER_HASH_BASE,
  PEER_HASH_SLOTS,
  PEER_MAX,
  PEER_SIZE,
  RELAY_HASH_BASE,
  STATE_ROUTER_PEERS,
} from '../memory/layout';
import { hash, hashMore, store16 } from '../memory/bytes';

/** The peer is static and announces nothing by gossip, so the core learns the source MACs of its frames. */
export const PEER_LEARN: u32 = 1;
/**
 * The peer or this host is behind a port-translating router. The router passes datagrams only between one
 * pair of ports. It may give an expired mapping to a stranger, so only encrypted frames may cross it.
 */
export const PEER_ACROSS_ROUTER: u32 = 2;
const PEER_MAPPED: u32 = 0x4000;
const PEER_USED: u32 = 0x8000;

export const PEER_UNICAST_MARK: u32 = 28;
export const PEER_IP: usize = 32;
const PEER_FLAGS: usize = 48;
const PEER_NAME_LENGTH: usize = 52;
const PEER_MAX_PAYLOAD: usize = 56;
export const PEER_FDB_ROWS: usize = 60;
export const PEER_RX_FRAMES: u32 = 64;
export const PEER_RX_BYTES: u32 = 72;
export const PEER_TX_FRAMES: u32 = 80;
export const PEER_TX_BYTES: u32 = 88;
export const PEER_LEARNT_ROWS: usize = 96;
export const PEER_SESSION: usize = 100;
const PEER_NEXT: usize = 104;
const PEER_RELAY_HEADER: usize = 108;
const PEER_RELAY_ID: usize = 112;
const PEER_NETWORKS: usize = 116;
const PEER_KERNEL_PATH: usize = 120;
const PEER_FAST_PATH_PORT: usize = 124;

const AF_INET: u32 = 2;
const AF_INET6: u32 = 10;
const SOCKADDR_IN_SIZE: u32 = 16;
const SOCKADDR_IN6_SIZE: u32 = 28;
/** Bytes 8 to 11 of an IPv4-mapped address, as a little-endian load. */
const MAPPED_PREFIX: u32 = 0xffff0000;
/** The largest UDP payload over IPv4. */
export const LARGEST_PAYLOAD: u32 = 65507;
export const NO_PEER: u32 = 0xffffffff;
const LARGEST_RELAY_ID: u32 = 0xffffff;

export function peerAt(peer: u32): usize {
  return PEER_BASE + peer * PEER_SIZE;
}

export function peerExists(peer: u32): bool {
  return peer < PEER_MAX && (load<u32>(peerAt(peer), PEER_FLAGS) & PEER_USED) != 0;
}

export function peerLearns(peer: u32): bool {
  return (load<u32>(peerAt(peer), PEER_FLAGS) & PEER_LEARN) != 0;
}

export function peerIsAcrossRouter(peer: u32): bool {
  return (load<u32>(peerAt(peer), PEER_FLAGS) & PEER_ACROSS_ROUTER) != 0;
}

/** True if the peer, or the relay through which it is reached, is across a router. */
export function pathCrossesRouter(peer: u32): bool {
  const flags = load<u32>(peerAt(peer), PEER_FLAGS) | load<u32>(peerSockaddr(peer), PEER_FLAGS);
  return (flags & PEER_ACROSS_ROUTER) != 0;
}

export function routerPeersExist(): bool {
  return load<u32>(STATE_ROUTER_PEERS) != 0;
}

export function peerMaxPayload(peer: u32): u32 {
  return load<u32>(peerAt(peer), PEER_MAX_PAYLOAD);
}

/**
 * Returns a pointer to the sockaddr that datagrams for the peer are sent to: the peer's own or its relay's.
 */
export function peerSockaddr(peer: u32): usize {
  return load<u32>(peerAt(peer), PEER_NEXT);
}

/** The length of a sockaddr that `peerSockaddr` returned. */
export function nameLength(name: usize): u32 {
  return load<u32>(name, PEER_NAME_LENGTH);
}

/**
 * The bits to set in the first four bytes of each datagram for a relayed peer. 0 if the peer is reached
 * directly.
 */
export function peerRelayHeader(peer: u32): u32 {
  return load<u32>(peerAt(peer), PEER_RELAY_HEADER);
}

export function peerIsRelayed(peer: u32): bool {
  return peerRelayHeader(peer) != 0;
}

export function peerRelayId(peer: u32): u32 {
  return load<u32>(peerAt(peer), PEER_RELAY_ID);
}

export function peerNetworks(peer: u32): u32 {
  return load<u32>(peerAt(peer), PEER_NETWORKS);
}

/** Adds to one of the peer's frame counters and to the byte counter that follows it. */
export function peerCount(peer: u32, field: u32, frames: i32, bytes: i32): void {
  const at = peerAt(peer) + field;
  store<i64>(at, load<i64>(at) + (frames as i64));
  store<i64>(at, load<i64>(at, 8) + (bytes as i64), 8);
}

export function peerCountMany(peer: u32, field: u32, frames: u64, bytes: u64): void {
  const at = peerAt(peer) + field;
  store<u64>(at, load<u64>(at) + frames);
  store<u64>(at, load<u64>(at, 8) + bytes, 8);
}

/**
 * Advances the peer's unicast mark. Call this for traffic that the kernel could send: unencrypted unicast
 * frames.
 */
export function peerMarkUnicast(peer: u32, frames: u32): void {
  const at = peerAt(peer) + PEER_UNICAST_MARK;
  store<u32>(at, load<u32>(at) + frames);
}

/**
 * True if probes have shown that frames from the kernel's VXLAN device reach the peer at its current address.
 */
export function peerHasKernelPath(peer: u32): bool {
  return peerKernelLimit(peer) != 0;
}

/** The largest frame that the kernel may send to the peer. The path MTU applies as well. */
export function peerKernelLimit(peer: u32): u32 {
  return load<u32>(peerAt(peer), PEER_KERNEL_PATH);
}

export function peerSetKernelLimit(peer: u32, maxFrame: u32): void {
  store<u32>(peerAt(peer), maxFrame, PEER_KERNEL_PATH);
}

/** True if the peer has announced the same fast path port as this host. */
export function peerHasFastPathPort(peer: u32): bool {
  return load<u32>(peerAt(peer), PEER_FAST_PATH_PORT) != 0;
}

export function peerSetFastPathPort(peer: u32, isAnnounced: bool): void {
  store<u32>(peerAt(peer), isAnnounced ? 1 : 0, PEER_FAST_PATH_PORT);
}

export function peerRows(peer: u32, field: usize, amount: i32): void {
  const at = peerAt(peer) + field;
  store<i32>(at, load<i32>(at) + amount);
  assert(load<i32>(at) >= 0);
}

function slotAt(table: u32, slot: u32): usize {
  return table + ((slot & (PEER_HASH_SLOTS - 1)) << 2);
}

function insert(table: u32, slot: u32, peer: u32): void {
  while (load<u32>(slotAt(table, slot))) slot++;
  store<u32>(slotAt(table, slot), peer + 1);
}

/** The first slot for a relay id, or for the first eight bytes of a sockaddr_in. */
function homeOfKey(key: u64): u32 {
  return (hash(key) >> 51) as u32;
}

function homeOf(high: u64, low: u64): u32 {
  return (hashMore(hash(high), low) >> 51) as u32;
}

/** Returns the peer with this underlay address, which is passed as two 64-bit halves, or NO_PEER. */
export function peerOf(high: u64, low: u64): u32 {
  let slot = homeOf(high, low);
  let found = load<u32>(slotAt(PEER_HASH_BASE, slot));
  while (found) {
    const at = peerAt(found - 1);
    if (load<u64>(at, PEER_IP) == high && load<u64>(at, PEER_IP + 8) == low) return found - 1;
    found = load<u32>(slotAt(PEER_HASH_BASE, ++slot));
  }
  return NO_PEER;
}

/** `mapping` is the family, port and address of a sockaddr_in. */
function peerOfMapping(mapping: u64): u32 {
  let slot = homeOfKey(mapping);
  let found = load<u32>(slotAt(MAPPING_HASH_BASE, slot));
  while (found) {
    if (load<u64>(peerAt(found - 1)) == mapping) return found - 1;
    found = load<u32>(slotAt(MAPPING_HASH_BASE, ++slot));
  }
  return NO_PEER;
}

/** Returns the peer for the source sockaddr of a received datagram, or NO_PEER. */
export function findSender(name: usize, length: u32): u32 {
  if (length < SOCKADDR_IN_SIZE) return NO_PEER;
  // Mappings come first, because the router may also forward its ports to another peer, which then announces
  // its address.
  const mapped = routerPeersExist() ? peerOfMapping(load<u64>(name)) : NO_PEER;
  if (mapped != NO_PEER) return mapped;
  const family: u32 = load<u16>(name);
  if (family == AF_INET) return peerOf(0, (MAPPED_PREFIX as u64) | ((load<u32>(name, 4) as u64) << 32));
  if (family == AF_INET6 && length >= SOCKADDR_IN6_SIZE)
    return peerOf(load<u64>(name, 8), load<u64>(name, 16));
  return NO_PEER;
}

function enter(peer: u32): void {
  const at = peerAt(peer);
  insert(PEER_HASH_BASE, homeOf(load<u64>(at, PEER_IP), load<u64>(at, PEER_IP + 8)), peer);
  if (load<u32>(at, PEER_FLAGS) & PEER_MAPPED) insert(MAPPING_HASH_BASE, homeOfKey(load<u64>(at)), peer);
  if (peerIsAcrossRouter(peer)) store<u32>(STATE_ROUTER_PEERS, load<u32>(STATE_ROUTER_PEERS) + 1);
}

function rehash(): void {
  memory.fill(PEER_HASH_BASE, 0, PEER_HASH_SLOTS << 2);
  memory.fill(MAPPING_HASH_BASE, 0, PEER_HASH_SLOTS << 2);
  store<u32>(STATE_ROUTER_PEERS, 0);
  for (let peer: u32 = 0; peer < PEER_MAX; peer++) {
    if (peerExists(peer)) enter(peer);
  }
}

/**
 * Adds or updates a peer, and keeps its counters and FDB rows. `ip` points to 16 bytes. Unless `mappedIp` is
 * 0, it and `port` are the IPv4 address and the port of the peer's mapping. Returns false if an argument is
 * out of range.
 */
export function peerPut(peer: u32, ip: usize, port: u32, maxPayload: u32, flags: u32, mappedIp: u32): bool {
  if (peer >= PEER_MAX || port == 0 || port > 0xffff) return false;
  if (mappedIp && !(flags & PEER_ACROSS_ROUTER)) return false;
  if (maxPayload > LARGEST_PAYLOAD) maxPayload = LARGEST_PAYLOAD;
  const at = peerAt(peer);
  const existed = peerExists(peer);
  const moved = load<u64>(at, PEER_IP) != load<u64>(ip) || load<u64>(at, PEER_IP + 8) != load<u64>(ip, 8);
  const nameBefore = load<u64>(at);
  const flagsBefore = load<u32>(at, PEER_FLAGS);
  flags = (flags & (PEER_LEARN | PEER_ACROSS_ROUTER)) | (mappedIp ? PEER_MAPPED : 0) | PEER_USED;
  if (moved || flags & PEER_ACROSS_ROUTER) {
    peerSetKernelLimit(peer, 0);
    peerSetFastPathPort(peer, false);
  }
  memory.fill(at, 0, SOCKADDR_IN6_SIZE);
  store16(at + 2, port);
  if (mappedIp || (load<u64>(ip) == 0 && load<u32>(ip, 8) == MAPPED_PREFIX)) {
    store<u16>(at, AF_INET as u16);
    store<u32>(at, mappedIp ? bswap<u32>(mappedIp) : load<u32>(ip, 12), 4);
    store<u32>(at, SOCKADDR_IN_SIZE, PEER_NAME_LENGTH);
  } else {
    store<u16>(at, AF_INET6 as u16);
    store<u64>(at, load<u64>(ip), 8);
    store<u64>(at, load<u64>(ip, 8), 16);
    store<u32>(at, SOCKADDR_IN6_SIZE, PEER_NAME_LENGTH);
  }
  store<u64>(at, load<u64>(ip), PEER_IP);
  store<u64>(at, load<u64>(ip, 8), PEER_IP + 8);
  store<u32>(at, flags, PEER_FLAGS);
  store<u32>(at, maxPayload, PEER_MAX_PAYLOAD);
  if (!existed) {
    store<u32>(at, at as u32, PEER_NEXT);
    enter(peer);
  } else if (moved || flags != flagsBefore || load<u64>(at) != nameBefore) rehash();
  return true;
}

/** Removes a peer. The caller must first remove its rows from the other tables. */
export function peerForget(peer: u32): void {
  const hadId = peerRelayId(peer) != 0;
  if (hadId) leaveRelay(peer);
  memory.fill(peerAt(peer), 0, PEER_SIZE);
  rehash();
  if (hadId) rehashRelayIds();
}

/** Switches all peers that are reached through `relay` back to the direct path. */
function leaveRelay(relay: u32): void {
  const name = peerAt(relay) as u32;
  for (let peer: u32 = 0; peer < PEER_MAX; peer++) {
    if (peer != relay && load<u32>(peerAt(peer), PEER_NEXT) == name) setRelay(peer, peer, 0);
  }
}

function setRelay(peer: u32, next: u32, mark: u32): void {
  store<u32>(peerAt(peer), peerAt(next) as u32, PEER_NEXT);
  store<u32>(peerAt(peer), mark, PEER_RELAY_HEADER);
}

/**
 * Sets a peer's relaying state: its 24-bit relay id (0 disables relaying), its networks, and its next hop,
 * which is a relay or the peer itself. `mark` has the flag bits for datagrams to a relay. Returns false and
 * changes nothing if an argument is invalid.
 */
export function peerRelayPut(peer: u32, next: u32, id: u32, networks: u32, mark: u32): bool {
  if (!peerExists(peer) || !peerExists(next) || id > LARGEST_RELAY_ID) return false;
  if (next != peer && (id == 0 || peerRelayId(next) == 0)) return false;
  const at = peerAt(peer);
  const before = load<u32>(at, PEER_RELAY_ID);
  if (id == 0 && before != 0) leaveRelay(peer);
  store<u32>(at, id, PEER_RELAY_ID);
  store<u32>(at, networks, PEER_NETWORKS);
  setRelay(peer, next, next == peer ? 0 : mark | (id << 8));
  if (before != id) rehashRelayIds();
  return true;
}

/** Returns the peer with this relay id, or NO_PEER if no peer or more than one peer has the id. */
export function findRelayId(id: u32): u32 {
  if (id == 0) return NO_PEER;
  let slot = homeOfKey(id);
  let found = load<u32>(slotAt(RELAY_HASH_BASE, slot));
  let peer = NO_PEER;
  while (found) {
    if (peerRelayId(found - 1) == id) {
      if (peer != NO_PEER) return NO_PEER;
      peer = found - 1;
    }
    found = load<u32>(slotAt(RELAY_HASH_BASE, ++slot));
  }
  return peer;
}

function rehashRelayIds(): void {
  memory.fill(RELAY_HASH_BASE, 0, PEER_HASH_SLOTS << 2);
  for (let peer: u32 = 0; peer < PEER_MAX; peer++) {
    const id = peerRelayId(peer);
    if (id) insert(RELAY_HASH_BASE, homeOfKey(id), peer);
  }
}
