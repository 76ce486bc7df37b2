/**
 * The gateway's own addresses in a network: nobody else may speak for them, and whoever asks for them gets an answer here. Those
 * are the one in the subnet, and for IPv6 the link-local one that follows from the router's MAC.
 *
 * If the address is not reserved, a machine that holds it is the gateway, and this host does not answer for it.
 */
import { loadMac } from '../memory/bytes';
import { etherType, l3, l4, protocol } from './classify';
import { fold, subtractWord } from '../formats/checksum';
import { COUNTER_ANSWERED } from '../memory/counters';
import { ETHERNET_SIZE, ETHERNET_SOURCE, TYPE_ARP, TYPE_IPV6, swapMacs } from '../formats/ethernet';
import {
  ARP_SENDER_IP,
  ARP_TARGET_IP,
  isArpForIpv4,
  isArpProbe,
  isArpRequest,
  isArpReply,
  writeArpReply,
} from '../formats/arp';
import {
  GATEWAY_RESERVED,
  ROUTER_MAC,
  gatewayHas,
  gatewayHigh,
  gatewayLow,
  gatewayOf,
} from '../tables/gateway';
import { IPV4_DESTINATION, IPV4_SOURCE, PROTOCOL_ICMP } from '../formats/ipv4';
import {
  IPV6_DESTINATION,
  IPV6_SIZE,
  IPV6_SOURCE,
  LINK_LOCAL_HIGH,
  NEXT_ICMPV6,
  linkLocalOf,
} from '../formats/ipv6';
import {
  NDP_SIZE,
  TYPE_ADVERTISEMENT,
  isAdvertisement,
  isSolicitation,
  isUnspecified,
  ndpTarget,
  writeAdvertisement,
  writeUnsolicited,
} from '../formats/ndp';
import { gatewayCheckHolder, gatewayIsOwn, gatewaySetHolder } from '../tables/gateway-holder';
import { mappedLow } from '../tables/neighbour';
import { findStated, statedHigh, statedLow } from './stated';
import { outHasRoom, outPut } from '../rings/out';
import { destinationHigh, destinationLow, isIpv6, sourceHigh, sourceLow } from './packet';

const ECHO_SIZE: u32 = 8;
// Request and reply.
const ECHO_IPV4: u32 = 8;
const REPLY_IPV4: u32 = 0;
const ECHO_IPV6: u32 = 128;
const REPLY_IPV6: u32 = 129;

/** A port's classified frame, which has passed guard.ts, says that somebody else has an address of the gateway. */
export function claimsGateway(network: u32, frame: usize, length: u32): bool {
  if (etherType == TYPE_ARP) return isArpClaim(network, frame + l3);
  return etherType == TYPE_IPV6 && protocol == NEXT_ICMPV6 && isNdpClaim(network, frame, length);
}

function isArpClaim(network: u32, arp: usize): bool {
  const gateway = gatewayOf(network, false);
  if (!gateway || !gatewayHas(gateway, GATEWAY_RESERVED)) return false;
  return isArpForIpv4(arp) && mappedLow(arp + ARP_SENDER_IP) == gatewayLow(gateway);
}

/** Whatever else neighbour discovery says of the source may be believed, too. */
function isNdpClaim(network: u32, frame: usize, length: u32): bool {
  const gateway = gatewayOf(network, true);
  if (!gateway) return false;
  const source = frame + l3 + IPV6_SOURCE;
  if (isOurs(gateway, load<u64>(source), load<u64>(source, 8))) return true;
  if (l4 + NDP_SIZE > length || load<u8>(frame + l4) != TYPE_ADVERTISEMENT) return false;
  const target = ndpTarget(frame + l4);
  return isOurs(gateway, load<u64>(target), load<u64>(target, 8));
}

/** The address can be no other machine's. */
function isOurs(gateway: usize, high: u64, low: u64): bool {
  return isLinkLocal(high, low) || (gatewayHas(gateway, GATEWAY_RESERVED) && isIn(gateway, high, low));
}

function isLinkLocal(high: u64, low: u64): bool {
  return high == LINK_LOCAL_HIGH && low == linkLocalOf(ROUTER_MAC);
}

function isIn(gateway: usize, high: u64, low: u64): bool {
  return high == gatewayHigh(gateway) && low == gatewayLow(gateway);
}

/** Remembers the sender of a classified ARP or neighbour discovery frame if it claims the gateway address. */
export function noteGatewayHolder(network: u32, frame: usize, length: u32): void {
  const gateway = gatewayOf(network, etherType == TYPE_IPV6);
  if (!gateway || gatewayHas(gateway, GATEWAY_RESERVED) || !findStated(frame, length)) return;
  const mac = loadMac(frame + ETHERNET_SOURCE);
  if (mac != ROUTER_MAC && isIn(gateway, statedHigh, statedLow)) gatewaySetHolder(gateway, mac);
}

/** For a request for the gateway address. A request that this host does not answer is forwarded, so a holder can answer it. */
function mayAnswer(network: u32, gateway: usize, frame: usize): bool {
  // A request to the router's MAC would reach no other machine.
  if (loadMac(frame) != ROUTER_MAC && !gatewayIsOwn(network, gateway)) gatewayCheckHolder(network, gateway);
  return gatewayIsOwn(network, gateway);
}

/** Answers a question for the gateway's MAC, in place: sent to a group or to us, and also of who would take the address. */
export function answerForGateway(network: u32, port: u32, frame: usize, length: u32): bool {
  if (l3 != ETHERNET_SIZE || !outHasRoom()) return false;
  let size: u32 = 0;
  if (etherType == TYPE_ARP) size = answerArp(network, frame);
  else if (etherType == TYPE_IPV6 && protocol == NEXT_ICMPV6)
    size = answerSolicitation(network, frame, length);
  return size != 0 && outPut(port, frame, size, 1, 1, COUNTER_ANSWERED) != 0;
}

/** Length of the answer that has taken the frame's place, or 0. */
function answerArp(network: u32, frame: usize): u32 {
  const gateway = gatewayOf(network, false);
  const arp = frame + ETHERNET_SIZE;
  if (!gateway || mappedLow(arp + ARP_TARGET_IP) != gatewayLow(gateway) || !isArpForIpv4(arp)) return 0;
  const isAsked = isArpRequest(arp) || (isArpProbe(arp) && gatewayHas(gateway, GATEWAY_RESERVED));
  return isAsked && mayAnswer(network, gateway, frame) ? writeArpReply(frame, ROUTER_MAC) : 0;
}

function answerSolicitation(network: u32, frame: usize, length: u32): u32 {
  const gateway = gatewayOf(network, true);
  const ip = frame + ETHERNET_SIZE;
  if (!gateway || l4 != ETHERNET_SIZE + IPV6_SIZE || !isSolicitation(ip, frame + l4, length - l4)) return 0;
  const target = ndpTarget(frame + l4);
  const high = load<u64>(target);
  const low = load<u64>(target, 8);
  const isReserved = isOurs(gateway, high, low);
  if (isUnspecified(ip + IPV6_SOURCE))
    return isReserved ? writeUnsolicited(frame, ROUTER_MAC, target, true) : 0;
  const isAnswered = isReserved || (isIn(gateway, high, low) && mayAnswer(network, gateway, frame));
  return isAnswered ? writeAdvertisement(frame, ROUTER_MAC, true) : 0;
}

/** The classified frame answers a question of the router (next-hop.ts): what it says has been learnt. */
export function isAnswerToRouter(frame: usize, length: u32): bool {
  if (loadMac(frame) != ROUTER_MAC || l3 != ETHERNET_SIZE) return false;
  if (etherType == TYPE_ARP) return isArpReply(frame + l3);
  return l4 != 0 && etherType == TYPE_IPV6 && isAdvertisement(frame + l3, frame + l4, length - l4);
}

/** The packet that packet.ts has read is for the gateway itself. */
export function isForGateway(gateway: usize): bool {
  return (
    isIn(gateway, destinationHigh, destinationLow) || (isIpv6 && isLinkLocal(destinationHigh, destinationLow))
  );
}

/** Answers echo to the gateway itself. False: it is something else. */
export function answerEcho(port: u32, frame: usize, length: u32): bool {
  if (protocol != (isIpv6 ? NEXT_ICMPV6 : PROTOCOL_ICMP)) return false;
  if (l4 == 0 || l4 + ECHO_SIZE > length || !outHasRoom()) return false;
  const icmp = frame + l4;
  const request = isIpv6 ? ECHO_IPV6 : ECHO_IPV4;
  const reply = isIpv6 ? REPLY_IPV6 : REPLY_IPV4;
  if (load<u8>(icmp) != request) return false;
  swapMacs(frame);
  swapAddresses(frame + l3);
  store<u8>(icmp, reply as u8);
  // A sum that was wrong stays so.
  const before: u32 = ~(load<u16>(icmp, 2) as u32) & 0xffff;
  store<u16>(icmp, ~fold(subtractWord(before + reply, request)) as u16, 2);
  return outPut(port, frame, length, 1, 1, COUNTER_ANSWERED) != 0;
}

function swapAddresses(ip: usize): void {
  if (isIpv6) {
    store<u64>(ip, destinationHigh, IPV6_SOURCE);
    store<u64>(ip, destinationLow, IPV6_SOURCE + 8);
    store<u64>(ip, sourceHigh, IPV6_DESTINATION);
    store<u64>(ip, sourceLow, IPV6_DESTINATION + 8);
  } else {
    store<u32>(ip, (destinationLow >> 32) as u32, IPV4_SOURCE);
    store<u32>(ip, (sourceLow >> 32) as u32, IPV4_DESTINATION);
  }
}
