/**
 * A peer's frame to the router's MAC: a container there answers what came in by this host's link, and its kernel gets it.
 */
import { clampMss, isTcpSyn } from './clamp';
import { coalesce } from './coalesce';
import { ETHERNET_SIZE, ETHERNET_SOURCE } from '../formats/ethernet';
import { l3 } from './classify';
import { gatewayCovers, gatewayHasEgress, gatewayOf, HOST_MAC, ROUTER_MAC } from '../tables/gateway';
import { HOST_PORT } from '../memory/layout';
import { networkIsEncrypted } from '../tables/network';
import { peerLearns } from '../tables/peer';
import { isIpv6, readPacket, sourceHigh, sourceLow } from './packet';
import { REASON_NONE, REASON_NOT_ROUTED } from '../memory/reason';
import { roomTo } from './room';
import { isRestored, restore } from './restore';
import { portIsBalanced } from '../tables/balanced';
import { storeMac } from '../memory/bytes';

/** Takes a classified frame and accounts for it, or returns why not. */
export function toHost(network: u32, peer: u32, frame: usize, length: u32): u32 {
  // Static peers are no backends.
  if (peerLearns(peer) || l3 != ETHERNET_SIZE || !readPacket(frame)) return REASON_NOT_ROUTED;
  const gateway = gatewayOf(network, isIpv6);
  const isOwn = gateway != 0 && gatewayHasEgress(gateway) && gatewayCovers(gateway, sourceHigh, sourceLow);
  if (portIsBalanced(HOST_PORT)) {
    const refusal = restore(network, true, frame, length);
    if (refusal) return refusal;
    if (!isOwn && !isRestored) return REASON_NOT_ROUTED;
  } else if (!isOwn) return REASON_NOT_ROUTED;
  storeMac(frame, HOST_MAC);
  storeMac(frame + ETHERNET_SOURCE, ROUTER_MAC);
  if (!coalesce(HOST_PORT, frame, length) && isTcpSyn(frame, length)) {
    clampMss(frame, length, roomTo(peer, networkIsEncrypted(network)));
  }
  return REASON_NONE;
}
