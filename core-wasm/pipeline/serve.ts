/**
 * Services: what clients send to their addresses goes on to backends. Clients are containers here, and whoever comes by the host link.
 *
 *   a known flow        to its backend. If that is gone, TCP is reset and UDP gets another backend (failover.ts)
 *   a new one           to a backend that takes flows (choose.ts); also what is left of a flow whose row is lost
 *   an answer to itself of a container that is its own client: back to it
 *   echo                is answered here
 *
 * What backends answer is restored where it is delivered (restore.ts).
 */
import { answerEcho } from '../stages/gateway';
import {
  BALANCED_DIRECT,
  BALANCED_HOST,
  BALANCED_OPENING,
  BALANCED_REFUSED,
  BALANCED_REFUSED_ONCE,
  BALANCED_SELF,
  BALANCED_WAITING,
  balancedByBackend,
  balancedByService,
  balancedHas,
  balancedMark,
  balancedPut,
  balancedSetDirect,
  balancedVni,
  clientLow,
  isUnanswered,
} from '../tables/balanced';
import { BALANCED_PACKET, isBalanced, restore, restoreReply } from '../stages/restore';
import { chooseBackend, isClient, ownBackend, portAsked, takeReplies } from '../stages/choose';
import { classify } from '../stages/classify';
import { clearOffload } from '../stages/offload';
import { deliver } from '../stages/deliver';
import {
  endOfFlow,
  findFlow,
  hasNoTransport,
  isError,
  isFirstOfFlow,
  isFragment,
  kind,
  packetHash,
  quotedKind,
  quotedTransport,
  seekFlow,
  seekOwnFlow,
  seekQuotedFlow,
  transport,
} from '../stages/flow-key';
import { errorToBackend, toBackend } from '../stages/translate';
import { leaveUnlessServing, noteWaiting } from '../stages/failover';
import { ETHERNET_SOURCE } from '../formats/ethernet';
import { findHop, isHopAwaited, isHopLocal } from '../stages/next-hop';
import { findVni, networkVni, NO_NETWORK } from '../tables/network';
import {
  FLOW_CLIENT_DONE,
  flowForget,
  flowHostHigh,
  flowHostLow,
  flowIsExpired,
  flowIsIdle,
  flowMayBegin,
  flowTouch,
} from '../tables/flow';
import { fragmentNext, fragmentPut } from '../tables/fragment';
import { HOST_PORT } from '../memory/layout';
import { loadMac, storeMac } from '../memory/bytes';
import { backendHigh, backendLow, backendNetwork } from '../tables/backend';
import { nowSeconds } from '../memory/config';
import { destinationHigh, destinationLow, isHost, sourceHigh, sourceLow } from '../stages/packet';
import { PROTOCOL_TCP } from '../formats/tcp';
import {
  REASON_FLOWS_FULL,
  REASON_FLOW_RATE,
  REASON_MEMBER_GONE,
  REASON_NONE,
  REASON_NOT_ROUTED,
  REASON_NO_MEMBER,
  REASON_TOO_BIG,
} from '../memory/reason';
import { refuse } from '../stages/refuse';
import { ROUTER_MAC } from '../tables/gateway';
import { passOn } from '../stages/to-hop';
import { serviceCount, serviceFind } from '../tables/service';
import { takeReturnPath } from '../stages/return-path';
import { word } from '../formats/checksum';

/**
 * For this long after the start, a connection to an unknown backend is not reset. The backend's host may be restarting
 * too, and gets as much time as other hosts hold its records (DEAD_HOLD_MS).
 */
const YOUNG_SECONDS: u32 = 60;

/** A classified, checked packet to the address of a service; `network`: that of its client. Returns are as in forward.ts. */
export function serve(network: u32, port: u32, frame: usize, length: u32): u32 {
  if (!findFlow(frame, length) || !isHost(sourceHigh, sourceLow)) return REASON_NOT_ROUTED;
  if (isFragment && hasNoTransport()) return serveFragment(network, port, frame, length);
  if (hasNoTransport()) return REASON_NOT_ROUTED;
  if (isError(frame)) return serveError(network, port, frame, length);
  if (!isBalanced(kind)) return answerEcho(port, frame, length) ? REASON_NONE : REASON_NOT_ROUTED;
  const isFromHost = port == HOST_PORT;
  const isFirst = isFirstOfFlow(frame, length);
  seekFlow(network, frame, length, false);
  let row = balancedByService(isFromHost);
  if (!row && !isFirst) {
    seekOwnFlow(network, kind, rotl<u32>(load<u32>(frame + transport), 16));
    row = balancedByBackend(false, networkVni(network));
    if (row && balancedHas(row, BALANCED_SELF)) return serveSelf(network, port, row, frame, length);
    row = 0;
  }
  // Most packets follow another one of their flow within the same second.
  if (!row || isFirst || flowIsIdle(row) || balancedHas(row, BALANCED_REFUSED | BALANCED_DIRECT)) {
    if (row && kind != PROTOCOL_TCP && flowIsIdle(row)) noteWaiting(network, row);
    if (!row || mayChoose(row, isFirst)) {
      const refusal = begin(network, port, row, isFirst, frame, length);
      if (refusal) return refusal;
      row = chosen;
    }
    balancedSetDirect(row, false);
  }
  if (isFragment) fragmentPut(packetHash(network | BALANCED_PACKET, frame), row as u32);
  flowTouch(row, endOfFlow(frame, length, FLOW_CLIENT_DONE));
  return send(network, port, row, frame, length);
}

/** True if the client opens a new connection, repeats an unanswered SYN, or has a flow that is expired or must leave its backend. */
function mayChoose(row: usize, isFirst: bool): bool {
  if (kind != PROTOCOL_TCP) return balancedHas(row, BALANCED_REFUSED);
  if (!isUnanswered(row)) return isFirst || flowIsExpired(row);
  return balancedHas(row, BALANCED_REFUSED) || (isFirst && flowIsIdle(row));
}

/** Row of the flow that began last. */
let chosen: usize = 0;

/** Gives the packet's flow a backend; `row`: the flow that had its place, or 0. */
function begin(network: u32, port: u32, row: usize, isFirst: bool, frame: usize, length: u32): u32 {
  const ports = load<u32>(frame + transport);
  const service = serviceFind(network, destinationHigh, destinationLow, kind, word(ports >> 16));
  if (!row && !flowMayBegin()) return REASON_FLOW_RATE;
  const backend = service ? findBackend(service, port, ports, row) : 0;
  if (!backend) {
    refuse(port, frame, length);
    return REASON_NO_MEMBER;
  }
  let state: u32 = isFirst ? BALANCED_OPENING : 0;
  if (kind != PROTOCOL_TCP) state = BALANCED_OPENING | BALANCED_WAITING;
  if (row && isUnanswered(row) && balancedHas(row, BALANCED_REFUSED_ONCE)) state |= BALANCED_REFUSED_ONCE;
  if (port == HOST_PORT) state |= BALANCED_HOST;
  else if (isClient(backend)) state |= BALANCED_SELF;
  const vni = networkVni(backendNetwork(backend));
  takeReplies(backend, port, ports, row);
  seekFlow(network, frame, length, false);
  chosen = balancedPut(
    row,
    port,
    vni,
    backendHigh(backend),
    backendLow(backend),
    portAsked(backend, ports),
    state,
  );
  if (!chosen) {
    refuse(port, frame, length);
    return REASON_FLOWS_FULL;
  }
  serviceCount(service);
  return REASON_NONE;
}

/** Prefers another backend than the one that the flow leaves, then the same one, then the client itself. */
function findBackend(service: usize, port: u32, ports: u32, row: usize): usize {
  const isTcp = kind == PROTOCOL_TCP;
  const isLeaving = row != 0 && (!isTcp || isUnanswered(row));
  let backend = chooseBackend(service, port, ports, row, isLeaving);
  if (!backend && isLeaving && !(isTcp && balancedHas(row, BALANCED_REFUSED)))
    backend = chooseBackend(service, port, ports, row, false);
  return backend ? backend : ownBackend(service, port);
}

/** To the flow's backend. */
function send(network: u32, port: u32, row: usize, frame: usize, length: u32): u32 {
  if (balancedHas(row, BALANCED_SELF)) {
    toBackend(row, frame);
    return toItself(port, frame, length);
  }
  const isFromHost = port == HOST_PORT;
  const next = isFromHost ? findVni(balancedVni(row)) : network;
  if (next == NO_NETWORK || !findHop(next, port, flowHostHigh(row), flowHostLow(row)))
    return miss(network, port, row, frame, length);
  toBackend(row, frame);
  if (isFromHost && isHopLocal) takeReturnPath(next, frame, length);
  const reason = passOn(next, port, frame, length, isFromHost);
  if (reason == REASON_TOO_BIG) {
    // The answer, if there is one, speaks of the backend.
    clearOffload();
    classify(frame, length);
    restore(next, isFromHost, frame, length);
  }
  return reason;
}

/** Nobody knows where the backend is. */
function miss(network: u32, port: u32, row: usize, frame: usize, length: u32): u32 {
  if (kind != PROTOCOL_TCP) leaveUnlessServing(network, row);
  if (isHopAwaited || nowSeconds() < YOUNG_SECONDS) return REASON_NOT_ROUTED;
  if (isUnanswered(row)) {
    balancedMark(row, BALANCED_REFUSED);
    return REASON_MEMBER_GONE;
  }
  flowForget(row);
  if (kind == PROTOCOL_TCP) refuse(port, frame, length);
  return REASON_MEMBER_GONE;
}

/** Back to the container that it came from. */
function toItself(port: u32, frame: usize, length: u32): u32 {
  storeMac(frame, loadMac(frame + ETHERNET_SOURCE));
  storeMac(frame + ETHERNET_SOURCE, ROUTER_MAC);
  return deliver(port, frame, length, 1);
}

/** A reply of a backend that is its own client. */
function serveSelf(network: u32, port: u32, row: usize, frame: usize, length: u32): u32 {
  // Further fragments get the same two addresses in both directions.
  if (isFragment) fragmentPut(packetHash(network | BALANCED_PACKET, frame), row as u32);
  const refusal = restoreReply(network, row, frame, length);
  return refusal ? refusal : toItself(port, frame, length);
}

/** A fragment behind the first of its packet. */
function serveFragment(network: u32, port: u32, frame: usize, length: u32): u32 {
  const row = fragmentNext(packetHash(network | BALANCED_PACKET, frame));
  if (!row || clientLow(row) != sourceLow) return REASON_NOT_ROUTED;
  return send(network, port, row, frame, length);
}

/** About a packet that a service sent, to all appearances. */
function serveError(network: u32, port: u32, frame: usize, length: u32): u32 {
  const isFromHost = port == HOST_PORT;
  if (!seekQuotedFlow(network, frame, length, true) || !isBalanced(quotedKind)) return REASON_NOT_ROUTED;
  let row = balancedByService(isFromHost);
  if (row) {
    const next = isFromHost ? findVni(balancedVni(row)) : network;
    const isSelf = balancedHas(row, BALANCED_SELF);
    if (!isSelf && (next == NO_NETWORK || !findHop(next, port, flowHostHigh(row), flowHostLow(row))))
      return REASON_NOT_ROUTED;
    errorToBackend(row, frame);
    return isSelf ? toItself(port, frame, length) : passOn(next, port, frame, length, isFromHost);
  }
  seekOwnFlow(network, quotedKind, load<u32>(quotedTransport));
  row = balancedByBackend(false, networkVni(network));
  if (!row || !balancedHas(row, BALANCED_SELF)) return REASON_NOT_ROUTED;
  return serveSelf(network, port, row, frame, length);
}
