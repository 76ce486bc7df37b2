/**
 * Decides which requests from local ports the core answers itself.
 *
 * ARP requests and neighbour solicitations for a virtual IP or the gateway get the router's MAC. Virtual IPs
 * are answered on networks without a gateway too.
 *
 * Requests for other addresses are answered from the neighbour table (ARP suppression), so that they are not
 * flooded. These requests are forwarded instead:
 *
 *   - probes and announcements, because the owner must see them to defend its address
 *   - unicast requests, which check that the owner is alive
 *   - requests for the sender's own address, or for an owner behind the same port, which receives them anyway
 *   - tagged frames, and requests for an owner whose MAC is not in the forwarding table
 *   - requests for routers, because the core cannot vouch for the router flag of their advertisements
 *   - requests for an address that was only learnt from traffic, because it may have moved to another machine
 *     unnoticed
 *   - requests for an unknown address, until the address counts as unused (unused-address.ts)
 */
import { ARP_TARGET_IP, isArpForIpv4, isArpProbe, isArpRequest } from '../../formats/arp';
import { ETHERNET_SIZE, TYPE_ARP, isBroadcast } from '../../formats/ethernet';
import { PROTOCOL_ICMP } from '../../formats/ipv4';
import { IPV6_DESTINATION, IPV6_SIZE, IPV6_SOURCE, NEXT_ICMPV6 } from '../../formats/ipv6';
import { isSolicitation, isUnspecified, linkLayerOption, ndpTarget, optionMatches } from '../../formats/ndp';
import { isGroup, loadMac } from '../../memory/bytes';
import { outHasRoom } from '../../rings/out';
import { bindingHas, bindingOf } from '../../tables/binding';
import { FDB_LOCAL, entryDestination, entryHas, fdbFind, fdbKey } from '../../tables/fdb';
import { NO_MORE, floodNext } from '../../tables/flood';
import {
  GATEWAY_RESERVED,
  ROUTER_MAC,
  gatewayCovers,
  gatewayHas,
  gatewayIs,
  gatewayLow,
  gatewayOf,
  gatewayReserves,
} from '../../tables/gateway';
import {
  MAPPED_HIGH,
  isMapped,
  mappedLow,
  neighbourFind,
  neighbourIsLocal,
  neighbourIsRouter,
  neighbourIsStale,
  neighbourMac,
  neighbourPort,
} from '../../tables/neighbour';
import { networkSuppresses } from '../../tables/network';
import { peerLearns } from '../../tables/peer';
import { resolutionCountRequest } from '../../tables/resolution';
import { isServiceAddress } from '../../tables/service';
import { CONFIG_STARTING, config } from '../../memory/config';
import {
  Action,
  OUTPUT_CONSUME,
  OUTPUT_REPLY,
  REPLY_DEFEND,
  REPLY_ECHO,
  REPLY_NEIGHBOUR,
  REPLY_ROUTER,
  REPLY_UNUSED,
  setOutput,
} from '../action';
import { Packet, isIcmpv6, isTagged, sourceMac } from '../parse/packet';
import { confirmIp, isReplyToRouter } from './learn';

const ECHO_SIZE: u32 = 8;
const ECHO_REQUEST_IPV4: u32 = 8;
const ECHO_REQUEST_IPV6: u32 = 128;

/**
 * Handles an ARP or ICMPv6 frame from a container. Returns true if the action is complete, and false if the
 * frame must be forwarded.
 */
export function answerDiscovery(packet: Packet, action: Action): bool {
  if (isTagged(packet)) return false;
  if (isReplyToRouter(packet)) {
    confirmIp(packet);
    setOutput(action, OUTPUT_CONSUME, 0);
    return true;
  }
  if (!outHasRoom()) return false;
  return packet.etherType == TYPE_ARP ? answerArp(packet, action) : answerSolicitation(packet, action);
}

function answerArp(packet: Packet, action: Action): bool {
  const network = packet.network;
  const arp = packet.frame + ETHERNET_SIZE;
  if (!isArpForIpv4(arp)) return false;
  const low = mappedLow(arp + ARP_TARGET_IP);
  const isRequest = isArpRequest(arp);
  if (isRequest && isServiceAddress(network, MAPPED_HIGH, low)) return reply(action, REPLY_ROUTER);
  const gateway = gatewayOf(network, false);
  if (gateway && low == gatewayLow(gateway)) {
    const isReserved = gatewayHas(gateway, GATEWAY_RESERVED);
    const isAnswered = isReserved ? isRequest || isArpProbe(arp) : isRequest && !asksOtherMachine(packet);
    if (isAnswered) return reply(action, REPLY_ROUTER);
  }
  return isRequest && isBroadcast(packet.frame) && answerFromTable(packet, action, MAPPED_HIGH, low);
}

function answerSolicitation(packet: Packet, action: Action): bool {
  const ip = packet.frame + ETHERNET_SIZE;
  const icmp = ip + IPV6_SIZE;
  const left = packet.length - packet.l4;
  if (!isIcmpv6(packet) || packet.l4 != ETHERNET_SIZE + IPV6_SIZE || !isSolicitation(ip, icmp, left))
    return false;
  const high = load<u64>(ndpTarget(icmp));
  const low = load<u64>(ndpTarget(icmp), 8);
  const gateway = gatewayOf(packet.network, true);
  const isReserved = gateway != 0 && gatewayReserves(gateway, high, low);
  if (isUnspecified(ip + IPV6_SOURCE)) return isReserved && reply(action, REPLY_DEFEND);
  if (isReserved || isServiceAddress(packet.network, high, low)) return reply(action, REPLY_ROUTER);
  if (gateway && gatewayIs(gateway, high, low) && !asksOtherMachine(packet))
    return reply(action, REPLY_ROUTER);
  if (load<u8>(ip, IPV6_DESTINATION) != 0xff || !optionMatches(linkLayerOption(icmp, left), packet.frame))
    return false;
  return answerFromTable(packet, action, high, low);
}

/**
 * True if a request checks the MAC of another machine. While the gateway address is not reserved, such a
 * request is forwarded, because the sender already uses a router of the user.
 */
function asksOtherMachine(packet: Packet): bool {
  return !isGroup(packet.frame) && loadMac(packet.frame) != ROUTER_MAC;
}

function answerFromTable(packet: Packet, action: Action, high: u64, low: u64): bool {
  if (!networkSuppresses(packet.network)) return false;
  const neighbour = neighbourFind(packet.network, high, low);
  if (!neighbour) return isUnusedAddress(packet, high, low) && reply(action, REPLY_UNUSED);
  if (neighbourIsRouter(neighbour) || !isAuthoritative(neighbour, high, low)) return false;
  const mac = neighbourMac(neighbour);
  if (mac == sourceMac(packet)) return false;
  const entry = fdbFind(fdbKey(packet.network, mac));
  if (!entry || (entryHas(entry, FDB_LOCAL) && entryDestination(entry) == packet.port)) return false;
  action.sourceMac = mac;
  return reply(action, REPLY_NEIGHBOUR);
}

/** True if another host vouches for the neighbour's address, or a local port is bound to it. */
function isAuthoritative(neighbour: usize, high: u64, low: u64): bool {
  if (!neighbourIsLocal(neighbour)) return !neighbourIsStale(neighbour);
  const binding = bindingOf(neighbourPort(neighbour));
  return binding != 0 && bindingHas(binding, high, low);
}

/**
 * Decides to answer a packet to the gateway or a virtual IP if it is an echo request. Returns false for any
 * other packet.
 */
export function answerEcho(packet: Packet, action: Action): bool {
  if (packet.protocol != (packet.isIpv6 ? NEXT_ICMPV6 : PROTOCOL_ICMP)) return false;
  if (packet.l4 + ECHO_SIZE > packet.length || !outHasRoom()) return false;
  const request = packet.isIpv6 ? ECHO_REQUEST_IPV6 : ECHO_REQUEST_IPV4;
  return load<u8>(packet.frame + packet.l4) == request && reply(action, REPLY_ECHO);
}

function reply(action: Action, kind: u32): bool {
  setOutput(action, OUTPUT_REPLY, kind);
  return true;
}

// Ends a container's search for an address that no machine has.
//
// Linux gives up after three ARP requests or neighbour solicitations, and fails the waiting connections with
// "no route to host". The daemon raises that number in containers, so that connections outlast its restart
// (agent/platform/io/netlink/neighbour-probes.ts). A connection to an unused address would then hang for just
// as long.
//
// The core therefore answers the fourth request with the router's MAC. The container sends its waiting
// packets to the router, which returns "host unreachable", or delivers them if the address has appeared
// meanwhile. The answer does not confirm the container's neighbour entry, so the container starts a new
// search some seconds later.

/** The default of Linux's mcast_solicit. */
const REQUESTS_MAX: u32 = 3;

/**
 * Counts a request for an address that is not in the neighbour table. Returns true if the router must answer
 * it.
 */
function isUnusedAddress(packet: Packet, high: u64, low: u64): bool {
  const network = packet.network;
  // Only the interfaces of containers are bound. Other machines give up by themselves.
  if (!bindingOf(packet.port) || config(CONFIG_STARTING)) return false;
  const gateway = gatewayOf(network, !isMapped(high, low));
  if (!gateway || !gatewayCovers(gateway, high, low)) return false;
  return resolutionCountRequest(packet.port, high, low) == REQUESTS_MAX + 1 && !hasStaticPeer(network);
}

/**
 * The router does not know the addresses behind a static peer, so it could not deliver packets to one that
 * appears there.
 */
function hasStaticPeer(network: u32): bool {
  for (let peer = floodNext(network, 0); peer != NO_MORE; peer = floodNext(network, peer + 1)) {
    if (peerLearns(peer)) return true;
  }
  return false;
}
