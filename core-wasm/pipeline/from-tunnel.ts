/**
 * Tunnel → TAP. The stages, in the order of the functions below:
 *
 *   0. queueEncrypted  sealed datagrams are handed to the cipher first, all of a batch at once
 *   1. receive      a message of recvmmsg; its sender is a member; UDP_GRO's run is split into datagrams
 *   2. unwrap       by the first byte: sealed (opened by now, and no replay), a handshake (to control), or clear
 *      decapsulate  the VXLAN header is whole and names a network of ours, and came as the network wants it
 *   3. inspect      the inner source is a unicast address; a congestion mark is copied inwards (ecn.ts); where the peer speaks
 *                   no gossip, learn it and see what is unfinished
 *   4. host link    what a container there answers to this host goes to its kernel; what that host's kernel sends to a
 *                   container here is noted, so that answers find back
 *   5. forward      (forward.ts) to local ports only, runs of one flow as super-frames (coalesce.ts)
 */
import { count, drop, dropMany } from '../memory/count';
import { isGroup, loadMac } from '../memory/bytes';
import { capture, captureCommit, isCapturing } from '../rings/capture';
import { classify, etherType, protocol } from '../stages/classify';
import { flushGroup } from '../stages/coalesce';
import { COUNTER_FROM_TUNNEL, COUNTER_FROM_TUNNEL_BYTES, COUNTER_PUNTED } from '../memory/counters';
import { markCongestion, mayMark } from '../stages/ecn';
import { ETHERNET_SIZE, ETHERNET_SOURCE, TYPE_ARP } from '../formats/ethernet';
import { EVENT_SESSION_HEARD, emit } from '../rings/event';
import { forward, fromPeer } from './forward';
import { guardMacs } from '../stages/guard';
import { learnRemote } from '../stages/learn-remote';
import { NO_NETWORK, findVni, networkIsEncrypted } from '../tables/network';
import { clearOffload } from '../stages/offload';
import { outHasRoom } from '../rings/out';
import {
  NO_PEER,
  PEER_RX_FRAMES,
  findSender,
  nameLength,
  peerAt,
  peerCount,
  peerLearns,
  peerRelayId,
} from '../tables/peer';
import { punt, puntProbe } from '../rings/punt';
import {
  REASON_BAD_VXLAN,
  REASON_CLEAR_REFUSED,
  REASON_NONE,
  REASON_NOT_A_MEMBER,
  REASON_NO_SESSION,
  REASON_RELAY_UNKNOWN,
  REASON_SEALED_REFUSED,
  REASON_TRUNCATED,
  REASON_UNKNOWN_VNI,
} from '../memory/reason';
import {
  arm,
  datagramSize,
  messageData,
  messageLength,
  messageName,
  messageNameLength,
  messageTos,
  messageTruncated,
} from '../rings/receive';
import { FROM_RELAY, RELAY_MASK, RELAY_MESSAGE, TO_RELAY, TYPE_MASK, WRAPPER_SIZE } from '../formats/relay';
import { hasRelayed, passOn, relayedReset, relayedSource } from '../stages/relay';
import { noteReturnPath } from '../stages/return-path';
import { noteGatewayHolder } from '../stages/gateway';
import { NEXT_ICMPV6 } from '../formats/ipv6';
import { noteRouter } from '../stages/router';
import { ROUTER_END, ROUTER_MAC } from '../tables/gateway';
import { RX_VLEN } from '../memory/layout';
import {
  ENCRYPTED_HEADER_SIZE,
  ENCRYPTION_OVERHEAD,
  TYPE_ECHO,
  TYPE_FIRST,
  TYPE_LAST,
  TYPE_PROBE,
  TYPE_ENCRYPTED,
  decryptResult,
  decryptJobs,
  decryptReset,
  decryptedSession,
  queueDecrypt,
} from '../rings/encrypted';
import { markFirstReceived, sessionCount, sessionPeer } from '../tables/session';
import { noteUnfinished } from '../stages/unfinished';
import { toHost } from '../stages/to-host';
import { VXLAN_SIZE, vxlanHasVni, vxlanVni } from '../formats/vxlan';

/** The last look-up, good within one message: its datagrams mostly belong to one network. */
let lastVni: u32 = 0;
let lastNetwork: u32 = NO_NETWORK;

/** The TOS byte or traffic class of the outer header of the current message. */
let outerTos: u32 = 0;

/** A call ended for want of room in the out table: the next one goes on at that datagram. */
let isPaused: bool = false;
let pausedMessage: u32 = 0;
let pausedDatagram: u32 = 0;

/** Sealed datagrams judged so far, of those that were queued for this batch. */
let judged: u32 = 0;

/**
 * Before fromTunnel: queues the sealed datagrams of messages 0 to `messages` - 1 for the cipher. Returns how many; they are
 * to be opened, and their statuses written, before fromTunnel is called with the same messages.
 */
export function queueEncrypted(messages: u32): u32 {
  if (sessionCount() == 0) return 0;
  const present = messages < RX_VLEN ? messages : RX_VLEN;
  for (let message: u32 = 0; message < present; message++) {
    if (messageTruncated(message)) continue;
    const peer = findSender(messageName(message), messageNameLength(message));
    if (peer != NO_PEER) queueMessage(peer, message);
  }
  return decryptJobs();
}

function queueMessage(peer: u32, message: u32): void {
  const size = datagramSize(message);
  let at = messageData(message);
  const end = at + messageLength(message);
  while (at < end) {
    const left = (end - at) as u32;
    const bytes = left < size ? left : size;
    const type: u32 = load<u8>(at);
    if (type == TYPE_ENCRYPTED) {
      if (!queueDecrypt(peer, at, bytes)) return;
    } else if (type == (TYPE_ENCRYPTED | FROM_RELAY) && peerRelayId(peer)) {
      const source = relayedSource(at, bytes);
      if (source != NO_PEER) {
        // As its sender sealed it.
        store<u32>(at, TYPE_ENCRYPTED);
        if (!queueDecrypt(source, at, bytes)) return;
      }
    }
    at += bytes;
  }
}

/**
 * Takes messages 0 to `messages` - 1 of the receive table, and arms them again. 1: broadcasts have filled the out table half-way;
 * write that out and call again with the same messages, or what came behind them would be lost. 2: done, and the transmit
 * tables have datagrams for other hosts that lie in the receive buffers: send them before the next receive.
 */
export function fromTunnel(messages: u32): u32 {
  const present = messages < RX_VLEN ? messages : RX_VLEN;
  let isResumed = isPaused;
  isPaused = false;
  if (!isResumed) judged = 0;
  for (let message: u32 = isResumed ? pausedMessage : 0; message < present; message++) {
    receive(message, isResumed);
    if (isPaused) {
      flushGroup();
      return 1;
    }
    isResumed = false;
    arm(message);
  }
  decryptReset();
  // Open across messages: their buffers follow one another, and a super-frame cut into two sends becomes one again.
  flushGroup();
  if (!hasRelayed) return 0;
  relayedReset();
  return 2;
}

function receive(message: u32, isResumed: bool): void {
  if (messageTruncated(message)) {
    count(COUNTER_FROM_TUNNEL, 1);
    drop(REASON_TRUNCATED);
    return;
  }
  const length = messageLength(message);
  const size = datagramSize(message);
  const datagrams: u32 = length == 0 ? 1 : (length + size - 1) / size;
  const peer = findSender(messageName(message), messageNameLength(message));
  if (!isResumed) {
    count(COUNTER_FROM_TUNNEL, datagrams);
    count(COUNTER_FROM_TUNNEL_BYTES, length);
    if (peer != NO_PEER) peerCount(peer, PEER_RX_FRAMES, datagrams, length);
  }
  const first: u32 = isResumed ? pausedDatagram : 0;
  if (peer == NO_PEER) {
    dropMany(REASON_NOT_A_MEMBER, datagrams - first);
    return;
  }
  lastNetwork = NO_NETWORK;
  outerTos = messageTos(message);
  let at = messageData(message) + first * size;
  let left = length - first * size;
  for (let i: u32 = first; i < datagrams; i++) {
    if (!outHasRoom()) {
      isPaused = true;
      pausedMessage = message;
      pausedDatagram = i;
      return;
    }
    const bytes = left < size ? left : size;
    const reason = unwrap(peer, message, at, bytes);
    if (reason) drop(reason);
    at += bytes;
    left -= bytes;
  }
}

/** The first byte of a VXLAN header is its flags, of which the lowest are never set. */
function unwrap(peer: u32, message: u32, at: usize, length: u32): u32 {
  const type: u32 = length == 0 ? 0 : load<u8>(at);
  // Whoever takes no part in relaying may set bits that receivers ignore (RFC 7348 §5).
  if (type & RELAY_MASK && (peerRelayId(peer) || !vxlanHasVni(at)))
    return unwrapRelayed(peer, message, type, at, length);
  if (type == TYPE_ENCRYPTED) return decrypt(at, length);
  if ((type >= TYPE_FIRST && type <= TYPE_LAST) || (type & ~1) == TYPE_ECHO) {
    return toControl(type, at, length, messageName(message), messageNameLength(message), 0);
  }
  return decapsulate(peer, at, length, false);
}

function toControl(type: u32, at: usize, length: u32, name: usize, size: u32, relay: u32): u32 {
  const reason =
    type == TYPE_PROBE || type == TYPE_LAST
      ? puntProbe(at, length, name, size, relay)
      : punt(at, length, name, size, relay);
  if (!reason) count(COUNTER_PUNTED, 1);
  return reason;
}

/** A datagram to relay, a relayed one for this host, or a message about relaying. */
function unwrapRelayed(peer: u32, message: u32, type: u32, at: usize, length: u32): u32 {
  if (type == RELAY_MESSAGE)
    return toControl(type, at, length, messageName(message), messageNameLength(message), 0);
  if (peerRelayId(peer) == 0) return REASON_RELAY_UNKNOWN;
  const way = type & RELAY_MASK;
  if (way == TO_RELAY) return passOn(peer, messageName(message), at, length);
  if (way != FROM_RELAY) return REASON_BAD_VXLAN;
  const source = relayedSource(at, length);
  if (source == NO_PEER) return REASON_RELAY_UNKNOWN;
  const inner = type & TYPE_MASK;
  if (inner == 0) {
    const name = peerAt(source);
    const text = at + WRAPPER_SIZE;
    const first: u32 = length == WRAPPER_SIZE ? 0 : load<u8>(text);
    return toControl(first, text, length - WRAPPER_SIZE, name, nameLength(name), peer + 1);
  }
  // Not opened, because there is no session at all.
  if (inner == TYPE_ENCRYPTED) return REASON_NO_SESSION;
  store<u32>(at, inner);
  return decapsulate(source, at, length, false);
}

function decrypt(at: usize, length: u32): u32 {
  const reason = sessionCount() == 0 ? REASON_NO_SESSION : decryptResult(judged++, at);
  if (reason) return reason;
  if (markFirstReceived(decryptedSession)) emit(EVENT_SESSION_HEARD, 0, 0, decryptedSession, 0, 0, 0);
  return decapsulate(
    sessionPeer(decryptedSession),
    at + ENCRYPTED_HEADER_SIZE,
    length - ENCRYPTION_OVERHEAD,
    true,
  );
}

function decapsulate(peer: u32, at: usize, length: u32, isEncrypted: bool): u32 {
  if (length < VXLAN_SIZE + ETHERNET_SIZE) return REASON_TRUNCATED;
  if (!vxlanHasVni(at)) return REASON_BAD_VXLAN;
  const vni = vxlanVni(at);
  if (lastNetwork == NO_NETWORK || vni != lastVni) {
    lastVni = vni;
    lastNetwork = findVni(vni);
    if (lastNetwork == NO_NETWORK) return REASON_UNKNOWN_VNI;
  }
  if (networkIsEncrypted(lastNetwork) != isEncrypted)
    return isEncrypted ? REASON_SEALED_REFUSED : REASON_CLEAR_REFUSED;
  const frame = at + VXLAN_SIZE;
  return isCapturing()
    ? watch(peer, frame, length - VXLAN_SIZE)
    : inspect(lastNetwork, peer, frame, length - VXLAN_SIZE);
}

function watch(peer: u32, frame: usize, length: u32): u32 {
  const place = capture(lastNetwork, true, frame, length);
  const reason = inspect(lastNetwork, peer, frame, length);
  if (place) captureCommit(place, reason);
  return reason;
}

function inspect(network: u32, peer: u32, frame: usize, length: u32): u32 {
  const refusal = guardMacs(frame);
  if (refusal) return refusal;
  classify(frame, length);
  if (mayMark(outerTos)) {
    const reason = markCongestion(frame, outerTos);
    if (reason) return reason;
  }
  clearOffload();
  if (peerLearns(peer)) {
    noteUnfinished(peer, frame, length);
    learnRemote(network, peer, frame);
  }
  if (isGroup(frame)) noteRouter(network, frame, length);
  if (etherType == TYPE_ARP || protocol == NEXT_ICMPV6) noteGatewayHolder(network, frame, length);
  // Two calls, or it would be compiled into this function, which made all frames 4 % slower.
  if (load<u32>(frame, 2) == ROUTER_END) return byHostLink(network, peer, frame, length);
  if (load<u32>(frame, ETHERNET_SOURCE + 2) == ROUTER_END) return byHostLink(network, peer, frame, length);
  return forward(network, fromPeer(peer), frame, length);
}

/** A frame to or from the router's MAC, most likely. */
function byHostLink(network: u32, peer: u32, frame: usize, length: u32): u32 {
  if (loadMac(frame) == ROUTER_MAC) return toHost(network, peer, frame, length);
  const isRouted = loadMac(frame + ETHERNET_SOURCE) == ROUTER_MAC && !peerLearns(peer);
  const refusal = isRouted ? noteReturnPath(network, peer, frame, length) : REASON_NONE;
  if (refusal) return refusal;
  return forward(network, fromPeer(peer), frame, length);
}
