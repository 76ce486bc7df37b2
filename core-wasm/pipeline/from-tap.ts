/**
 * TAP → everywhere. The stages, in the order of the functions below:
 *
 *   1. admit     the port exists, the length is an Ethernet frame's
 *   2. classify  where its layers are; the virtio header tells the truth; and, with what that had to be finished, guard: what
 *                no honest endpoint sends, and what is not this port's own
 *   3. learn     its source MAC, within the port's quota; of ARP and neighbour discovery also the IP it states for it
 *   4. answer    what of these the tables can answer, first of all questions for the gateway
 *   5. route     (route.ts) what is sent to the gateway's MAC
 *   6. forward   (forward.ts)
 *
 * What this host's own kernel sends is routed at once.
 */
import { count, drop } from '../memory/count';
import { answer } from '../stages/answer';
import { capture, captureCommit, isCapturing } from '../rings/capture';
import { classify, etherType, protocol } from '../stages/classify';
import { COUNTER_DELIVERED, COUNTER_FROM_TAP, COUNTER_FROM_TAP_BYTES } from '../memory/counters';
import { CUT_TABLE } from '../stages/deliver';
import { ETHERNET_SIZE, TAG_SIZE, TYPE_ARP } from '../formats/ethernet';
import { forward } from './forward';
import { noteDirect } from '../stages/direct';
import { answerForGateway, claimsGateway, isAnswerToRouter, noteGatewayHolder } from '../stages/gateway';
import { answerForService, claimsService } from '../stages/answer-service';
import { ROUTER_END, ROUTER_MAC, networkHasGateway } from '../tables/gateway';
import { guard } from '../stages/guard';
import { guardBound } from '../stages/guard-bound';
import { HOST_PORT } from '../memory/layout';
import { learnIp, learnMac } from '../stages/learn';
import { loadMac } from '../memory/bytes';
import { networkExists, networkSuppresses } from '../tables/network';
import { checkOffload } from '../stages/offload';
import { NEXT_ICMPV6 } from '../formats/ipv6';
import { PROTOCOL_TCP } from '../formats/tcp';
import { outHasRoom } from '../rings/out';
import { portExists, portNetwork } from '../tables/port';
import {
  REASON_BAD_OFFLOAD,
  REASON_GUARD_GATEWAY,
  REASON_NONE,
  REASON_NO_PORT,
  REASON_OVERSIZE,
  REASON_TRUNCATED,
} from '../memory/reason';
import { probedGateway, sendProbe } from './probe-gateway';
import { fromHost, route } from './route';
import { networkUsesServices } from '../tables/service';
import { tellRefused } from '../stages/refusal';
import { noteRouter } from '../stages/router';
import { peersHaveRoom } from '../stages/to-peer';
import { txHasRoom } from '../rings/transmit';
import { VNET_SIZE } from '../formats/vnet';

const LARGEST_FRAME: u32 = ETHERNET_SIZE + TAG_SIZE + 65535;

/** Takes one read from a TAP: vnet header and frame at `slot`. Returns 1 when the tables must be flushed first. */
export function fromTap(port: u32, slot: usize, length: u32): u32 {
  count(COUNTER_FROM_TAP, 1);
  if (length > VNET_SIZE) count(COUNTER_FROM_TAP_BYTES, length - VNET_SIZE);
  const reason = isCapturing() ? watch(port, slot, length) : admit(port, slot, length);
  if (reason) drop(reason);
  if (probedGateway) sendProbe(port);
  return peersHaveRoom() && txHasRoom(CUT_TABLE) && outHasRoom() ? 0 : 1;
}

function watch(port: u32, slot: usize, length: u32): u32 {
  if (length < VNET_SIZE + ETHERNET_SIZE || !portExists(port)) return admit(port, slot, length);
  const place = capture(portNetwork(port), false, slot + VNET_SIZE, length - VNET_SIZE);
  const reason = admit(port, slot, length);
  if (place) captureCommit(place, reason);
  return reason;
}

function admit(port: u32, slot: usize, length: u32): u32 {
  if (!portExists(port)) return REASON_NO_PORT;
  const network = portNetwork(port);
  if (port != HOST_PORT && !networkExists(network)) return REASON_NO_PORT;
  if (length < VNET_SIZE + ETHERNET_SIZE) return REASON_TRUNCATED;
  if (length > VNET_SIZE + LARGEST_FRAME) return REASON_OVERSIZE;
  if (port == HOST_PORT) return fromHost(slot, slot + VNET_SIZE, length - VNET_SIZE);
  return inspect(network, port, slot, slot + VNET_SIZE, length - VNET_SIZE);
}

function inspect(network: u32, port: u32, vnet: usize, frame: usize, length: u32): u32 {
  classify(frame, length);
  if (!checkOffload(vnet, frame, length)) return REASON_BAD_OFFLOAD;
  const refusal = guard(frame, length);
  if (refusal) return refusal;
  const foreign = guardBound(port, frame, length);
  if (foreign) {
    tellRefused(network, port, frame, length, foreign);
    return foreign;
  }
  const hasGateway = networkHasGateway(network);
  const isDiscovery = etherType == TYPE_ARP || protocol == NEXT_ICMPV6;
  if (isDiscovery && hasGateway && claimsGateway(network, frame, length)) return REASON_GUARD_GATEWAY;
  if (isDiscovery && claimsService(network, frame, length)) return REASON_GUARD_GATEWAY;
  const unlearnt = learnMac(network, port, frame);
  if (unlearnt) return unlearnt;
  if (isDiscovery) {
    learnIp(network, port, frame, length);
    noteRouter(network, frame, length);
    noteGatewayHolder(network, frame, length);
    if (answerForService(network, port, frame, length)) return REASON_NONE;
    if (hasGateway && answerForGateway(network, port, frame, length)) return REASON_NONE;
    if (hasGateway && isAnswerToRouter(frame, length)) {
      count(COUNTER_DELIVERED, 1);
      return REASON_NONE;
    }
    if (networkSuppresses(network) && answer(network, port, frame, length)) return REASON_NONE;
  }
  if (load<u32>(frame, 2) == ROUTER_END && loadMac(frame) == ROUTER_MAC) {
    if (hasGateway || networkUsesServices(network)) return route(network, port, frame, length);
  }
  if (protocol != PROTOCOL_TCP) noteDirect(network, port, frame, length);
  return forward(network, port, frame, length);
}
