/**
 * What a service's member answers gets the service's address as its source again, on the client's host.
 */
import {
  BALANCED_REFUSED,
  balancedByMember,
  balancedIsBetween,
  balancedMark,
  balancedProtocol,
  isUnanswered,
  serviceHigh,
  serviceLow,
  servicePort,
} from '../tables/balanced';
import {
  endOfFlow,
  findFlow,
  hasNoTransport,
  isAccepted,
  isError,
  isFragment,
  isReset,
  kind,
  packetHash,
  quotedKind,
  seekFlow,
  seekQuotedFlow,
  transport,
} from './flow-key';
import { errorToClient, toClient } from './translate';
import { FLOW_ANSWERED, FLOW_CONTAINER_DONE, flowForget, flowIsClosed, flowSee } from '../tables/flow';
import { etherType, l3, l4, protocol } from './classify';
import { TYPE_IPV4 } from '../formats/ethernet';
import { IPV4_SOURCE } from '../formats/ipv4';
import { nowMs } from '../memory/config';
import { fragmentNext, fragmentPut } from '../tables/fragment';
import { passOver } from './choose';
import { HOST_NETWORK } from '../memory/layout';
import { destinationLow, isIpv6, sourceLow } from './packet';
import { load16 } from '../memory/bytes';
import { networkVni } from '../tables/network';
import { PORT_UNREACHABLE } from './icmp-error';
import { PROTOCOL_TCP } from '../formats/tcp';
import { PROTOCOL_UDP } from '../formats/udp';
import { REASON_MEMBER_REFUSED, REASON_NONE } from '../memory/reason';
import { serviceFind } from '../tables/service';
import { word } from '../formats/checksum';

/** Beside the network, in the hash of a packet: its fragments are those of a balanced flow. */
export const BALANCED_PACKET: u32 = 1 << 16;

/** Of the last `restore`: the packet is a member's. */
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
  if (isUnanswered(row) && isRefusal(frame, length) && mayRetry(network, isHost, row)) {
    balancedMark(row, BALANCED_REFUSED);
    return REASON_MEMBER_REFUSED;
  }
  if (isError(frame)) errorToClient(row, frame);
  else {
    flowSee(row, FLOW_ANSWERED | endOfFlow(frame, length, FLOW_CONTAINER_DONE));
    toClient(row, frame);
  }
  return REASON_NONE;
}

/** The client has gone to the member itself, from the port of a connection to the service that is over. */
function isFormer(row: usize, frame: usize, length: u32): bool {
  if (hasNoTransport() || !flowIsClosed(row) || !isAccepted(frame, length)) return false;
  flowForget(row);
  lastRow = 0;
  return true;
}

/** The last packet's flow, or 0, and by what the next one is known to be of the same, within a millisecond. */
let lastRow: usize = 0;
let lastMs: u32 = 0;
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
    placeOf(network, isHost) == lastPlace
  );
}

function placeOf(network: u32, isHost: bool): u32 {
  return isHost ? network | BALANCED_PACKET : network;
}

function find(network: u32, isHost: bool, frame: usize, length: u32): usize {
  if (isFragment) return ofFragment(network, isHost, frame, length);
  const row = ofPacket(network, isHost, frame, length);
  if (isBalanced(protocol) && l4 != 0 && etherType == TYPE_IPV4) {
    lastRow = row;
    lastMs = nowMs();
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
  return balancedByMember(isHost, networkVni(network));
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

function isRefusal(frame: usize, length: u32): bool {
  if (kind == PROTOCOL_TCP) return isReset(frame, length);
  return (
    isError(frame) &&
    load16(frame + transport) == (isIpv6 ? PORT_UNREACHABLE & 0xffff : PORT_UNREACHABLE >> 16)
  );
}

/** Another member is to be asked. */
function mayRetry(network: u32, isHost: bool, row: usize): bool {
  const service = serviceFind(
    isHost ? HOST_NETWORK : network,
    serviceHigh(row),
    serviceLow(row),
    balancedProtocol(row),
    word(servicePort(row)),
  );
  return service != 0 && passOver(service, row);
}
