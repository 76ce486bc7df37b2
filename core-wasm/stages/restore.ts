/**
 * What a service's backend answers gets the service's address as its source again, on the client's host.
 */
import {
  BALANCED_DIRECT,
  BALANCED_WAITING_MASK,
  balancedByBackend,
  balancedGeneration,
  balancedHas,
  balancedIsBetween,
  balancedUnmark,
  isUnanswered,
} from '../tables/balanced';
import {
  endOfFlow,
  findFlow,
  hasNoTransport,
  isAccepted,
  isError,
  isFirstOfFlow,
  isFragment,
  isReset,
  kind,
  packetHash,
  quotedKind,
  seekFlow,
  seekQuotedFlow,
} from './flow-key';
import { errorToClient, toClient } from './translate';
import {
  FLOW_ANSWERED,
  FLOW_CONTAINER_DONE,
  flowForget,
  flowIsClosed,
  flowIsExpired,
  flowIsIdle,
  flowTouch,
} from '../tables/flow';
import { etherType, l3, l4, protocol } from './classify';
import { TYPE_IPV4 } from '../formats/ethernet';
import { IPV4_SOURCE } from '../formats/ipv4';
import { nowMs } from '../memory/config';
import { fragmentNext, fragmentPut } from '../tables/fragment';
import { hidesRefusal, isPortUnreachable } from './failover';
import { HOST_NETWORK } from '../memory/layout';
import { destinationLow, sourceLow } from './packet';
import { networkVni } from '../tables/network';
import { PROTOCOL_TCP } from '../formats/tcp';
import { PROTOCOL_UDP } from '../formats/udp';
import { REASON_MEMBER_REFUSED, REASON_NONE } from '../memory/reason';
import { turnIntoReset } from './refuse';

/** Beside the network, in the hash of a packet: its fragments are those of a balanced flow. */
export const BALANCED_PACKET: u32 = 1 << 16;

/** Of the last `restore`: the packet is a backend's. */
export let isRestored: bool = false;

/**
 * Looks at a classified frame of the network on its way to a client here; `isHost`: that is behind the host link. REASON_NONE, or why the
 * frame goes no further.
 */
export function restore(network: u32, isHost: bool, frame: usize, length: u32): u32 {
  isRestored = false;
  const isNext = followsLast(network, isHost, frame);
  if ((isNext && !lastRow) || !findFlow(frame, length)) return REASON_NONE;
  const isSame = isNext && balancedIsBetween(lastRow, sourceLow, destinationLow);
  const row = isSame ? lastRow : find(network, isHost, frame, length);
  if (!row || isFormer(row, frame, length)) return REASON_NONE;
  isRestored = true;
  if (hasNoTransport()) {
    toClient(row, frame);
    return REASON_NONE;
  }
  return restoreReply(isHost ? HOST_NETWORK : network, row, frame, length);
}

/**
 * Notes a backend's TCP segment, UDP datagram or ICMP error, and translates it for the client. `clients` is the client's network, or
 * HOST_NETWORK. Returns REASON_NONE, or why the packet is dropped.
 */
export function restoreReply(clients: u32, row: usize, frame: usize, length: u32): u32 {
  if (kind == PROTOCOL_TCP) {
    if (isUnanswered(row) && isReset(frame, length) && hidesRefusal(clients, row))
      return REASON_MEMBER_REFUSED;
    // The backend retransmits, and then gets its own reset from the client.
    if (flowIsIdle(row) && flowIsExpired(row)) turnIntoReset(frame, length);
  } else if (kind == PROTOCOL_UDP) balancedUnmark(row, BALANCED_WAITING_MASK);
  else {
    if (isPortUnreachable(frame) && hidesRefusal(clients, row)) return REASON_MEMBER_REFUSED;
    errorToClient(row, frame);
    return REASON_NONE;
  }
  flowTouch(row, FLOW_ANSWERED | endOfFlow(frame, length, FLOW_CONTAINER_DONE));
  toClient(row, frame);
  return REASON_NONE;
}

/** True if client and backend open a direct connection with the ports of a service connection that is over. */
function isFormer(row: usize, frame: usize, length: u32): bool {
  if (kind != PROTOCOL_TCP || !(flowIsClosed(row) || (flowIsIdle(row) && flowIsExpired(row)))) return false;
  if (hasNoTransport() || !(isAccepted(frame, length) || isFirstOfFlow(frame, length))) return false;
  flowForget(row);
  lastRow = 0;
  return true;
}

/** The last packet's flow, or 0, and by what the next one is known to be of the same, within a millisecond. */
let lastRow: usize = 0;
let lastMs: u32 = 0;
let lastGeneration: u32 = 0;
let lastPlace: u32 = 0;
let lastPorts: u32 = 0;
let lastProtocol: u32 = 0;
let lastAddresses: u64 = 0;

/** Packets mostly come in runs. IPv6 is looked up each time. */
function followsLast(network: u32, isHost: bool, frame: usize): bool {
  if (l4 == 0 || etherType != TYPE_IPV4 || lastMs != nowMs()) return false;
  return (
    load<u64>(frame + l3, IPV4_SOURCE) == lastAddresses &&
    load<u32>(frame + l4) == lastPorts &&
    protocol == lastProtocol &&
    balancedGeneration() == lastGeneration &&
    placeOf(network, isHost) == lastPlace
  );
}

function placeOf(network: u32, isHost: bool): u32 {
  return isHost ? network | BALANCED_PACKET : network;
}

function find(network: u32, isHost: bool, frame: usize, length: u32): usize {
  if (isFragment) return ofFragment(network, isHost, frame, length);
  const generation = balancedGeneration();
  const row = ofPacket(network, isHost, frame, length);
  if (isBalanced(protocol) && l4 != 0 && etherType == TYPE_IPV4) {
    lastRow = row;
    lastMs = nowMs();
    lastGeneration = generation;
    lastPlace = placeOf(network, isHost);
    lastPorts = load<u32>(frame + l4);
    lastProtocol = protocol;
    lastAddresses = load<u64>(frame + l3, IPV4_SOURCE);
  }
  return row;
}

function ofPacket(network: u32, isHost: bool, frame: usize, length: u32): usize {
  if (hasNoTransport()) return 0;
  const clients = isHost ? HOST_NETWORK : network;
  if (isError(frame)) {
    if (!seekQuotedFlow(clients, frame, length, false) || !isBalanced(quotedKind)) return 0;
  } else if (isBalanced(kind)) seekFlow(clients, frame, length, true);
  else return 0;
  const row = balancedByBackend(isHost, networkVni(network));
  return row && balancedHas(row, BALANCED_DIRECT) ? 0 : row;
}

function ofFragment(network: u32, isHost: bool, frame: usize, length: u32): usize {
  const packet = packetHash(network | BALANCED_PACKET, frame);
  if (hasNoTransport()) return fragmentNext(packet);
  const row = ofPacket(network, isHost, frame, length);
  fragmentPut(packet, row as u32);
  return row;
}

/** The protocols whose flows are balanced. */
export function isBalanced(proto: u32): bool {
  return proto == PROTOCOL_TCP || proto == PROTOCOL_UDP;
}
