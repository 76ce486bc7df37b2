/** Builds the cache entry that repeats a decision, and publishes it with its dependencies. */
import { ETHERNET_SIZE, ETHERNET_SOURCE } from '../../formats/ethernet';
import { PROTOCOL_TCP, TCP_FIN, TCP_RST, TCP_SYN } from '../../formats/tcp';
import { hash, hashMore, storeMac } from '../../memory/bytes';
import { nowSeconds } from '../../memory/config';
import { count } from '../../memory/count';
import { COUNTER_CACHE_FULL, COUNTER_CACHE_REFUSED } from '../../memory/counters';
import { CACHE_PAIRS, CACHE_SLOTS, HOST_NETWORK, HOST_PORT } from '../../memory/layout';
import {
  RECORD_ENDING,
  RECORD_NEEDS_REPLIES,
  RECORD_REPLY,
  cacheCount,
  cacheRemove,
  cacheSlot,
  recordOf,
} from '../../tables/flow-cache/flow-cache';
import {
  ACTION_ADDRESSES,
  ACTION_EDITS,
  ACTION_MACS,
  ACTION_MAX_FRAME,
  ACTION_MAX_MSS,
  ACTION_PORTS,
  ACTION_VNI,
  ANY_MSS,
  EDIT_FROM_CLIENT,
  EDIT_MACS,
  EDIT_NAT,
  EDIT_TO_CLIENT,
  EDIT_TTL,
  KEY_PORTS,
  SCOPE_CHOICE,
  SCOPE_EXACT,
  SCOPE_REPLY,
} from '../../tables/flow-cache/layout';
import { holdPair, pairIsHeld, quotaAllows } from '../../tables/flow-cache/quota';
import { kernelRowsAreOn } from '../../tables/kernel-rows/holds';
import { networkVni } from '../../tables/network';
import { peerKernelLimit } from '../../tables/peer';
import { PORT_STRICT_MTU, portHas, portMtu } from '../../tables/port';
import {
  Action,
  OUTPUT_PEER,
  REWRITE_DESTINATION_MAC,
  REWRITE_SOURCE_MAC,
  REWRITE_TTL,
  hasNat,
} from '../action';
import { hasWaitedLong, mayLeaveBackend } from '../nat/failover';
import { maxFrameTo, maxMss } from '../output/path-mtu';
import { enforcesMtu } from '../output/port-mtu';
import { largestSegment } from '../parse/offload';
import {
  Packet,
  READ_CONNECTIONS,
  READ_FROM_CLIENT,
  READ_HAIRPIN,
  READ_TO_CLIENT,
  Tuple,
  isFromPeer,
} from '../parse/packet';
import { tcpFlagsOf } from '../parse/tuple';
import { addDependencies, isBalancedUdpRequest } from './dependencies';
import {
  DRAFT,
  draftFlag,
  draftKey,
  draftRecord,
  draftToPeer,
  draftToPort,
  findDraft,
  matchesDraft,
  publishDraft,
} from './draft';
import { widenRows } from './scope';

const ANY_FRAME: u32 = 0xffff;

/** The entry that has the draft's key, or 0. `draftEntry` sets it. */
let existing: usize = 0;

/**
 * Builds the draft, and returns false if the frame must get no entry. `position` is that of the backend, for
 * a choice entry.
 */
export function draftEntry(packet: Packet, action: Action, scope: u32, position: u32): bool {
  if (scope >= SCOPE_REPLY && packet.reads & READ_CONNECTIONS && !widenRows(action)) return false;

  const pair = pairOf(packet.tuple);
  draftKey(packet, networkVni(packet.network), scope);
  if (scope == SCOPE_CHOICE) store<u16>(DRAFT + KEY_PORTS, position as u16);
  existing = findDraft();

  const maxFrame = maxKernelFrame(packet, action);
  if (largestSegment(packet) > maxFrame) {
    // Only the core can send the connection's large frames. Its small frames would overtake them in the
    // kernel.
    holdPair(pair);
    if (existing) cacheRemove(existing);
    return false;
  }
  if (scope == SCOPE_EXACT && tcpFlagsOf(packet) & (TCP_FIN | TCP_RST)) {
    if (existing) recordOf(existing).flags |= RECORD_ENDING as u16;
    return false;
  }

  draftAction(packet, action, maxFrame, scope != SCOPE_EXACT);
  draftRowChecks(packet, action, scope);
  draftBookkeeping(packet, action, pair, scope);
  return true;
}

/** Publishes the result of `draftEntry`, unless the cache has it already. Returns the entry, or 0. */
export function publishEntry(packet: Packet, action: Action, scope: u32): usize {
  const record = draftRecord();
  if (existing && matchesDraft(existing)) {
    if (scope == SCOPE_EXACT && tcpFlagsOf(packet) & TCP_SYN) recordOf(existing).flags = record.flags;
    recordOf(existing).usedAt = nowSeconds();
    return existing;
  }

  if (existing) cacheRemove(existing);
  if (load<u16>(DRAFT + ACTION_MAX_FRAME) != ANY_FRAME && pairIsHeld(record.pair)) return 0;
  if (isBalancedUdpRequest(packet, action)) {
    if (!hasWaitedLong(action.connection)) draftFlag(RECORD_NEEDS_REPLIES);
    else if (mayLeaveBackend(packet.network, action.connection)) return 0;
  }

  const isAllowed = quotaAllows(record.owner, record.pair);
  const entry = isAllowed ? publishDraft() : 0;
  if (entry) addDependencies(cacheSlot(entry), packet, action, scope);
  else countRefusal(isAllowed);
  return entry;
}

function countRefusal(isWithinQuota: bool): void {
  count(COUNTER_CACHE_REFUSED, 1);
  if (!isWithinQuota || cacheCount() >= CACHE_SLOTS / 2) count(COUNTER_CACHE_FULL, 1);
}

/** The largest frame that an entry may send to the action's peer or port. */
function maxKernelFrame(packet: Packet, action: Action): u32 {
  const target = action.target;
  if (action.output == OUTPUT_PEER) return min(maxFrameTo(target, action.network), peerKernelLimit(target));
  const isLimited = portHas(target, PORT_STRICT_MTU) || enforcesMtu(packet, action, target);
  return isLimited ? min(ETHERNET_SIZE + portMtu(target), ANY_FRAME) : ANY_FRAME;
}

export function pairOf(tuple: Tuple): u32 {
  const source = hashMore(hash(tuple.sourceHigh), tuple.sourceLow);
  const both = hashMore(hashMore(source, tuple.destinationHigh), tuple.destinationLow);
  return ((both >> 40) as u32) & (CACHE_PAIRS - 1);
}

function draftAction(packet: Packet, action: Action, maxFrame: u32, matchesSyn: bool): void {
  let mss = ANY_MSS;
  if (action.output == OUTPUT_PEER) {
    draftToPeer(action.target, networkVni(action.network), maxFrame);
    if (matchesSyn) mss = maxMss(packet, maxFrameTo(action.target, action.network));
  } else {
    draftToPort(action.target, maxFrame);
    if (matchesSyn && isFromPeer(packet)) mss = maxMss(packet, maxFrameTo(packet.peer, packet.network));
  }
  store<u16>(DRAFT + ACTION_MAX_MSS, mss as u16);
  const rewrites = action.rewrites;
  let edits: u32 = rewrites & REWRITE_TTL ? EDIT_TTL : 0;
  if (rewrites & (REWRITE_DESTINATION_MAC | REWRITE_SOURCE_MAC)) {
    edits |= EDIT_MACS;
    memory.copy(DRAFT + ACTION_MACS, packet.frame, 12);
    if (rewrites & REWRITE_DESTINATION_MAC) storeMac(DRAFT + ACTION_MACS, action.destinationMac);
    if (rewrites & REWRITE_SOURCE_MAC) storeMac(DRAFT + ACTION_MACS + ETHERNET_SOURCE, action.sourceMac);
  }
  if (hasNat(action)) {
    edits |= EDIT_NAT;
    draftNat(action.tuple, packet.isIpv6);
  }
  store<u8>(DRAFT + ACTION_EDITS, edits as u8);
}

function draftNat(tuple: Tuple, isIpv6: bool): void {
  const at = DRAFT + ACTION_ADDRESSES;
  if (isIpv6) {
    store<u64>(at, tuple.sourceHigh);
    store<u64>(at, tuple.sourceLow, 8);
    store<u64>(at, tuple.destinationHigh, 16);
    store<u64>(at, tuple.destinationLow, 24);
  } else {
    store<u32>(at, (tuple.sourceLow >> 32) as u32);
    store<u32>(at, (tuple.destinationLow >> 32) as u32, 4);
  }
  store<u32>(DRAFT + ACTION_PORTS, tuple.ports);
}

/**
 * A direct TCP frame of a client of services could belong to a connection in a kernel row, or take its ports.
 * An exact entry matches no SYN, so it needs only the first check.
 */
function draftRowChecks(packet: Packet, action: Action, scope: u32): void {
  const isDirectTcp = packet.protocol == PROTOCOL_TCP && !hasNat(action) && action.network != HOST_NETWORK;
  if (!kernelRowsAreOn() || !isDirectTcp) return;

  let edits = packet.reads & READ_TO_CLIENT ? EDIT_TO_CLIENT : 0;
  if (packet.reads & READ_FROM_CLIENT && scope != SCOPE_EXACT) edits |= EDIT_FROM_CLIENT;
  if (!edits) return;

  store<u8>(DRAFT + ACTION_EDITS, load<u8>(DRAFT + ACTION_EDITS) | (edits as u8));
  store<u32>(DRAFT + ACTION_VNI, networkVni(action.network));
}

/** Records whose quota the entry uses, and what the walk must do in place of the decide stage. */
function draftBookkeeping(packet: Packet, action: Action, pair: u32, scope: u32): void {
  const record = draftRecord();
  const isFromContainer = !isFromPeer(packet) && packet.port != HOST_PORT;
  const owner = isFromContainer || action.output == OUTPUT_PEER ? packet.port : action.target;
  record.owner = (packet.reads & READ_HAIRPIN && !isFromContainer ? action.client : owner) as u16;
  record.pair = pair as u16;
  if (action.connections) {
    record.connection = action.connection;
    if (action.isReply) draftFlag(RECORD_REPLY);
  }
  if (packet.reads & READ_CONNECTIONS) {
    if (scope == SCOPE_REPLY) draftFlag(RECORD_REPLY);
    record.sender = action.sender as u16;
    record.receiver = action.receiver as u16;
    record.senderConnection = action.senderConnection;
    record.receiverConnection = action.receiverConnection;
  }
}
