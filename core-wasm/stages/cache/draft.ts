/**
 * Builds a cache entry outside the cache, and then finds a slot for it. The draft has the layout of an entry.
 */
import { ETHERNET_SIZE, TYPE_IPV4, TYPE_IPV6 } from '../../formats/ethernet';
import { IPV4_SIZE, IPV4_SOURCE } from '../../formats/ipv4';
import { IPV6_SIZE, IPV6_SOURCE, MIN_MTU_IPV6 } from '../../formats/ipv6';
import { PROTOCOL_TCP, TCP_SIZE } from '../../formats/tcp';
import { PROTOCOL_UDP, UDP_SIZE } from '../../formats/udp';
import { equal } from '../../memory/bytes';
import { nowSeconds } from '../../memory/config';
import { CACHE_DRAFT } from '../../memory/layout';
import {
  CacheRecord,
  RECORD_ENDING,
  RECORD_FROM_PEER,
  RECORD_PROBE,
  RECORD_TO_PEER,
  cacheAt,
  cacheHome,
  cacheIsValid,
  cachePublish,
  cacheRemove,
  recordHas,
  recordOf,
} from '../../tables/flow-cache/flow-cache';
import { indexAdd } from '../../tables/flow-cache/tag-index';
import {
  ACTION_MAX_FRAME,
  ACTION_MAX_VETH_FRAME,
  ACTION_OUTPUT,
  ACTION_PEER,
  ACTION_SIZE,
  ACTION_TAP,
  ACTION_TARGET,
  CACHE_ENTRY_SIZE,
  ENTRY_ACTION,
  KEY_ADDRESSES,
  KEY_ETHERNET,
  KEY_FROM_PEER,
  KEY_ORIGIN,
  KEY_PORTS,
  KEY_PROTOCOL,
  KEY_SCOPE,
  KEY_SIZE,
  KEY_VNI,
  SCOPE_PAIR,
  SCOPE_REPLY,
  TO_PEER,
  TO_VETH,
} from '../../tables/flow-cache/layout';
import { portIfindex, portInterfaceKind, portTapIfindex } from '../../tables/flow-cache/ports';
import { quotaUsed } from '../../tables/flow-cache/quota';
import { markTag } from '../../tables/flow-cache/tags';
import { PEER_IP, peerAt } from '../../tables/peer';
import { portMtu } from '../../tables/port';
import { Packet, ipHeader, isFromPeer } from '../parse/packet';

export const DRAFT: usize = CACHE_DRAFT;
/** An entry that no frame has used for this long may be removed to make room. */
export const UNUSED_SECONDS: u32 = 3;

export function draftRecord(): CacheRecord {
  return recordOf(DRAFT);
}

export function draftFlag(flag: u32): void {
  draftRecord().flags |= flag as u16;
}

/** The marks whose absence the draft depends on are u32 behind its entry. */
const MARKS: usize = DRAFT + CACHE_ENTRY_SIZE;
let marksEnd: usize = MARKS;

export function draftClearMarks(): void {
  marksEnd = MARKS;
}

export function draftAddMark(mark: u32): void {
  store<u32>(marksEnd, mark);
  marksEnd += 4;
}

export function indexDraftMarks(slot: u32): void {
  for (let at = MARKS; at < marksEnd; at += 4) indexAdd(slot, markTag(load<u32>(at)));
}

/**
 * True for the frames that the programs build a key for: untagged TCP or UDP without IP options, extensions
 * or fragmentation.
 */
export function hasKey(packet: Packet): bool {
  const isIpv4 = packet.etherType == TYPE_IPV4;
  if (!isIpv4 && packet.etherType != TYPE_IPV6) return false;
  if (packet.l4 != ETHERNET_SIZE + (isIpv4 ? IPV4_SIZE : IPV6_SIZE)) return false;
  if (packet.protocol == PROTOCOL_TCP) return packet.l4 + TCP_SIZE <= packet.length;
  return packet.protocol == PROTOCOL_UDP && packet.l4 + UDP_SIZE <= packet.length;
}

/**
 * Starts a draft with the key of a frame that has not been rewritten. `vni` is used only for a peer's frame.
 */
export function draftKey(packet: Packet, vni: u32, scope: u32): void {
  for (let at: usize = 0; at < CACHE_ENTRY_SIZE; at += 16) v128.store(DRAFT + at, i64x2.splat(0));
  const record = draftRecord();
  record.network = packet.network as u16;
  record.usedAt = nowSeconds();
  record.writtenAt = nowSeconds() as u16;
  if (isFromPeer(packet)) {
    v128.store(DRAFT + KEY_ORIGIN, v128.load(peerAt(packet.peer) + PEER_IP));
    store<u32>(DRAFT + KEY_VNI, vni | KEY_FROM_PEER);
    record.origin = packet.peer as u16;
    draftFlag(RECORD_FROM_PEER);
  } else {
    store<u32>(DRAFT + KEY_ORIGIN, portIfindex(packet.port));
    record.origin = packet.port as u16;
  }
  store<u8>(DRAFT + KEY_PROTOCOL, packet.protocol as u8);
  store<u8>(DRAFT + KEY_SCOPE, scope as u8);
  if (scope != SCOPE_PAIR) store<u32>(DRAFT + KEY_PORTS, load<u32>(packet.frame + packet.l4));
  if (scope >= SCOPE_REPLY) store<u16>(DRAFT + KEY_PORTS + (scope == SCOPE_REPLY ? 2 : 0), 0);
  memory.copy(DRAFT + KEY_ETHERNET, packet.frame, ETHERNET_SIZE);
  const ip = ipHeader(packet);
  if (packet.etherType == TYPE_IPV4) store<u64>(DRAFT + KEY_ADDRESSES, load<u64>(ip, IPV4_SOURCE));
  else memory.copy(DRAFT + KEY_ADDRESSES, ip + IPV6_SOURCE, 32);
}

export function draftToPort(port: u32, maxFrame: u32): void {
  store<u8>(DRAFT + ACTION_OUTPUT, portInterfaceKind(port) as u8);
  store<u16>(DRAFT + ACTION_MAX_FRAME, maxFrame as u16);
  store<u32>(DRAFT + ACTION_TARGET, portIfindex(port));
  draftRecord().target = port as u16;
  if (portInterfaceKind(port) != TO_VETH) return;
  store<u32>(DRAFT + ACTION_TAP, portTapIfindex(port));
  // A container may lower its MTU unnoticed, but it loses IPv6 below this value.
  store<u16>(DRAFT + ACTION_MAX_VETH_FRAME, (ETHERNET_SIZE + min(portMtu(port), MIN_MTU_IPV6)) as u16);
}

export function draftToPeer(peer: u32, vni: u32, maxFrame: u32): void {
  store<u8>(DRAFT + ACTION_OUTPUT, TO_PEER as u8);
  store<u16>(DRAFT + ACTION_MAX_FRAME, maxFrame as u16);
  store<u32>(DRAFT + ACTION_TARGET, vni);
  v128.store(DRAFT + ACTION_PEER, v128.load(peerAt(peer) + PEER_IP));
  draftRecord().target = peer as u16;
  draftFlag(RECORD_TO_PEER);
}

/** The first slot of the draft's key. `findDraft` sets it. */
let home: u32 = 0;

/** Returns the valid entry that has the draft's key, or 0. */
export function findDraft(): usize {
  home = cacheHome(DRAFT);
  for (let way: u32 = 0; way < 2; way++) {
    const entry = cacheAt(home ^ way);
    if (cacheIsValid(entry) && equal(entry, DRAFT, KEY_SIZE)) return entry;
  }
  return 0;
}

export function matchesDraft(entry: usize): bool {
  const isSameAction = equal(entry + ENTRY_ACTION, DRAFT + ENTRY_ACTION, ACTION_SIZE);
  const record = recordOf(entry);
  const draft = draftRecord();
  return (
    isSameAction &&
    record.connection == draft.connection &&
    record.senderConnection == draft.senderConnection &&
    record.receiverConnection == draft.receiverConnection
  );
}

/**
 * Writes the draft, whose key `findDraft` must just have looked up and must not be in the cache. Returns the
 * entry, or 0.
 */
export function publishDraft(): usize {
  const first = cacheAt(home);
  const second = cacheAt(home ^ 1);
  let entry = cacheIsValid(first) ? second : first;
  if (cacheIsValid(entry)) {
    entry = evictionRank(first) >= evictionRank(second) ? first : second;
    if (evictionRank(entry) == 0) return 0;
    cacheRemove(entry);
  }
  cachePublish(entry, DRAFT);
  return entry;
}

/**
 * Returns 0 if the draft must not replace the entry, and otherwise a number that is highest for the best
 * entry to replace. An entry in use gives way only to a port that has less than half as many entries, so two
 * connections never keep replacing each other.
 */
function evictionRank(entry: usize): u32 {
  const record = recordOf(entry);
  if (recordHas(record, RECORD_PROBE)) return 0;
  const theirs = quotaUsed(record.owner);
  if (recordHas(draftRecord(), RECORD_PROBE)) return theirs;
  const ours = quotaUsed(draftRecord().owner);
  const isUnused = recordHas(record, RECORD_ENDING) || nowSeconds() - record.usedAt >= UNUSED_SECONDS;
  return (isUnused ? theirs >= ours : theirs > 2 * (ours + 1)) ? theirs : 0;
}
