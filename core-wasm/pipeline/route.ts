/**
 * The router that every host is for its containers, and the host link, behind which this host's own kernel is.
 *
 *   from a container, to the router's MAC   the own subnet, and that of another network if both are routed: to the next hop's MAC;
 *                                           the gateway address and outside: to the host link, where there is an exit. Echo
 *                                           requests for the gateway are answered here
 *   from the host link                      to containers on all hosts. Answers come back here (return-path.ts)
 *   to the address of a service             serve.ts
 *
 * What cannot go on is dropped as not-routed, and its sender told by ICMP, from the gateway.
 */
import { takeToken } from '../memory/bucket';
import { isGroup, loadMac, storeMac } from '../memory/bytes';
import {
  ADDRESS_UNREACHABLE,
  BEYOND_SCOPE,
  PROHIBITED,
  TIME_EXCEEDED,
  quotable,
  writeError,
} from '../stages/icmp-error';
import { answerEcho, isForGateway } from '../stages/gateway';
import { PROTOCOL_TCP } from '../formats/tcp';
import { classify, l3, protocol } from '../stages/classify';
import { CONFIG_TOO_BIG_PPS, config } from '../memory/config';
import { COUNTER_ANSWERED } from '../memory/counters';
import { deliver } from '../stages/deliver';
import { ETHERNET_SIZE, ETHERNET_SOURCE, swapMacs } from '../formats/ethernet';
import { forward } from './forward';
import { noteDirect } from '../stages/direct';
import {
  GATEWAY_ROUTED,
  HOST_MAC,
  ROUTER_MAC,
  egressNetwork,
  findNetworks,
  gatewayCovers,
  gatewayHas,
  gatewayHasEgress,
  gatewayHigh,
  gatewayLow,
  gatewayOf,
  routedNetwork,
} from '../tables/gateway';
import { gatewayCheckHolder, gatewayHolder } from '../tables/gateway-holder';
import { scheduleProbe } from './probe-gateway';
import { findHop, hopPlace, isHopAwaited, isHopLocal } from '../stages/next-hop';
import { HOST_NETWORK, HOST_PORT } from '../memory/layout';
import { NO_NETWORK, networkIsEncrypted } from '../tables/network';
import { checkOffload } from '../stages/offload';
import { outHasRoom, outPut } from '../rings/out';
import {
  destinationHigh,
  destinationLow,
  hopLimit,
  isHost,
  isIpv6,
  isSound,
  isSourceLinkLocal,
  lowerHopLimit,
  readPacket,
  sourceHigh,
  sourceLow,
} from '../stages/packet';
import { peerLearns } from '../tables/peer';
import { PORT_TOO_BIG_BUCKET, portAt } from '../tables/port';
import { REASON_BAD_OFFLOAD, REASON_NONE, REASON_NOT_ROUTED, REASON_NO_DESTINATION } from '../memory/reason';
import { hasReturnPath, returnPeer, takeReturnPath } from '../stages/return-path';
import { isRestored, restore } from '../stages/restore';
import { isServiceAddress, mayBeService } from '../tables/service';
import { passOn } from '../stages/to-hop';
import { portIsBalanced } from '../tables/balanced';
import { serve } from './serve';
import { subnetsContain } from '../tables/subnet';
import { toPeer } from '../stages/to-peer';

/** A container's classified, checked and learnt frame to the router's MAC. Returns are as in forward.ts. */
export function route(network: u32, port: u32, frame: usize, length: u32): u32 {
  if (!readWhole(frame, length)) return REASON_NOT_ROUTED;
  const gateway = gatewayOf(network, isIpv6);
  const mayBe = mayBeService(network, destinationHigh, destinationLow);
  if (mayBe && isServiceAddress(network, destinationHigh, destinationLow)) {
    // The user's own router may forward clients of other subnets.
    if (gateway && !gatewayCovers(gateway, sourceHigh, sourceLow) && !gatewayHolder(network, gateway))
      return REASON_NOT_ROUTED;
    return serve(network, port, frame, length);
  }
  if (!isHost(destinationHigh, destinationLow)) return REASON_NOT_ROUTED;
  if (!gateway) return REASON_NOT_ROUTED;
  const isOwn = gatewayCovers(gateway, sourceHigh, sourceLow);
  if (isOwn && gatewayCheckHolder(network, gateway))
    scheduleProbe(gateway, loadMac(frame + ETHERNET_SOURCE), sourceLow);
  const holder = gatewayHolder(network, gateway);
  if (holder) {
    // The sender resolved the gateway address before that machine took it.
    storeMac(frame, holder);
    return forward(network, port, frame, length);
  }
  if (!isOwn && !isSourceLinkLocal()) return REASON_NOT_ROUTED;
  if (isForGateway(gateway)) {
    if (answerEcho(port, frame, length)) return REASON_NONE;
    const isForHost =
      isOwn && gatewayCovers(gateway, destinationHigh, destinationLow) && gatewayHasEgress(gateway);
    return isForHost ? toHostLink(frame, length) : refuse(gateway, port, frame, length, PROHIBITED);
  }
  if (!isOwn) return refuse(gateway, port, frame, length, BEYOND_SCOPE);
  const next = nextNetwork(network, gateway);
  if (next != NO_NETWORK) return toHop(network, next, gateway, port, frame, length);
  if (hasReturnPath(network, frame, length)) return toPeer(network, port, returnPeer, frame, length);
  const refusal = portIsBalanced(HOST_PORT) ? restore(network, true, frame, length) : 0;
  if (refusal) return refusal;
  const isKnown = portIsBalanced(HOST_PORT) && isRestored;
  if (!isKnown && (!gatewayHasEgress(gateway) || isOverlay(network)))
    return refuse(gateway, port, frame, length, PROHIBITED);
  return toHostLink(frame, length);
}

function toHostLink(frame: usize, length: u32): u32 {
  storeMac(frame, HOST_MAC);
  storeMac(frame + ETHERNET_SOURCE, ROUTER_MAC);
  return deliver(HOST_PORT, frame, length, 1);
}

/** A router passes on whole packets, and no tags. */
function readWhole(frame: usize, length: u32): bool {
  return l3 == ETHERNET_SIZE && readPacket(frame) && isSound(frame, length);
}

/** The network that the packet goes on in, or NO_NETWORK. */
function nextNetwork(network: u32, gateway: usize): u32 {
  if (gatewayCovers(gateway, destinationHigh, destinationLow)) return network;
  if (!gatewayHas(gateway, GATEWAY_ROUTED)) return NO_NETWORK;
  findNetworks(isIpv6, destinationHigh, destinationLow);
  const next = routedNetwork;
  // What is encrypted in one network must not be in clear in the other.
  return next != NO_NETWORK && networkIsEncrypted(next) == networkIsEncrypted(network) ? next : NO_NETWORK;
}

/**
 * True if the packet is for another overlay network, which it must not reach through the host either. For an encrypted network that
 * includes every network of the cluster, because the host would send the packet unencrypted.
 */
function isOverlay(network: u32): bool {
  if (networkIsEncrypted(network) && subnetsContain(destinationHigh, destinationLow)) return true;
  findNetworks(isIpv6, destinationHigh, destinationLow);
  return routedNetwork != NO_NETWORK || egressNetwork != NO_NETWORK;
}

/** Within one network the sender's own MAC stays, for it is that network's frame. */
function toHop(network: u32, next: u32, gateway: usize, port: u32, frame: usize, length: u32): u32 {
  if (hopLimit(frame) <= 1) return refuse(gateway, port, frame, length, TIME_EXCEEDED);
  if (!findHop(next, port, destinationHigh, destinationLow))
    return refuse(gateway, port, frame, length, ADDRESS_UNREACHABLE);
  lowerHopLimit(frame);
  if (protocol != PROTOCOL_TCP) noteDirect(next, port, frame, length);
  return passOn(next, port, frame, length, next != network);
}

/** A frame of this host's kernel. */
export function fromHost(vnet: usize, frame: usize, length: u32): u32 {
  classify(frame, length);
  if (!checkOffload(vnet, frame, length)) return REASON_BAD_OFFLOAD;
  // Kernels look for routers and report their groups on every link.
  if (isGroup(frame)) return REASON_NO_DESTINATION;
  if (loadMac(frame) != ROUTER_MAC || !readWhole(frame, length)) return REASON_NOT_ROUTED;
  if (isServiceAddress(HOST_NETWORK, destinationHigh, destinationLow))
    return serve(HOST_NETWORK, HOST_PORT, frame, length);
  if (!isHost(destinationHigh, destinationLow)) return REASON_NOT_ROUTED;
  findNetworks(isIpv6, destinationHigh, destinationLow);
  const network = egressNetwork;
  if (network == NO_NETWORK) return REASON_NOT_ROUTED;
  const gateway = gatewayOf(network, isIpv6);
  if (isForGateway(gateway) && !gatewayHolder(network, gateway) && answerEcho(HOST_PORT, frame, length))
    return REASON_NONE;
  if (isSourceLinkLocal()) return refuse(gateway, HOST_PORT, frame, length, BEYOND_SCOPE);
  const isFound = findHop(network, HOST_PORT, destinationHigh, destinationLow);
  // Static peers know no gateway: answers would not come back.
  if (!isFound || (!isHopLocal && peerLearns(hopPlace)))
    return refuse(gateway, HOST_PORT, frame, length, ADDRESS_UNREACHABLE);
  if (isHopLocal) takeReturnPath(network, frame, length);
  if (protocol != PROTOCOL_TCP) noteDirect(network, HOST_PORT, frame, length);
  return passOn(network, HOST_PORT, frame, length, true);
}

/** Tells the sender, if that is right, and says why the frame is dropped. */
function refuse(gateway: usize, port: u32, frame: usize, length: u32, kind: u32): u32 {
  // Senders give up at once when they are told, and ask again when they are not.
  const quote = kind == ADDRESS_UNREACHABLE && isHopAwaited ? 0 : quotable(frame, length);
  if (quote && outHasRoom() && takeToken(portAt(port) + PORT_TOO_BIG_BUCKET, config(CONFIG_TOO_BIG_PPS))) {
    swapMacs(frame);
    const ip = frame + ETHERNET_SIZE;
    const size = writeError(ip, quote, gatewayHigh(gateway), gatewayLow(gateway), kind, 0);
    outPut(port, frame, ETHERNET_SIZE + size, 1, 0, COUNTER_ANSWERED);
  }
  return REASON_NOT_ROUTED;
}
