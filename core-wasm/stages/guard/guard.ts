/**
 * The guard stage: drops malformed and spoofed frames before anything is learnt from them. Each function
 * returns a drop reason or 0.
 */
import { ARP_SENDER_IP, ARP_SENDER_MAC, ARP_SIZE, isArpForIpv4 } from '../../formats/arp';
import { ETHERNET_SOURCE, TYPE_ARP, isLinkLocal, isZeroMac } from '../../formats/ethernet';
import { IPV6_SOURCE } from '../../formats/ipv6';
import { NDP_SIZE, TYPE_ADVERTISEMENT, ndpTarget } from '../../formats/ndp';
import { equal, isGroup } from '../../memory/bytes';
import {
  REASON_ARP_MISMATCH,
  REASON_BAD_SOURCE,
  REASON_GUARD_GATEWAY,
  REASON_LINK_LOCAL,
  REASON_NONE,
  REASON_TRUNCATED,
} from '../../memory/reason';
import { emitGatewayClaimed } from '../../rings/event';
import {
  ROUTER_MAC,
  gatewayAddress,
  gatewayIs,
  gatewayMayReport,
  gatewayOf,
  gatewayReserves,
} from '../../tables/gateway';
import { isServiceAddress, isVirtualRange } from '../../tables/service';
import { addressHigh, addressLow, findClaim } from '../parse/claim';
import { Packet, isArpOrIcmpv6, isIcmpv6, sourceMac } from '../parse/packet';
import { guardSource, reportViolation } from './source';

/** Checks the MAC addresses of a frame from a port or a peer. */
export function guardMacs(frame: usize): u32 {
  const source = frame + ETHERNET_SOURCE;
  if (isGroup(source) || isZeroMac(source)) return REASON_BAD_SOURCE;
  return isLinkLocal(frame) ? REASON_LINK_LOCAL : REASON_NONE;
}

/** Checks a frame from a container's port. */
export function guardContainer(packet: Packet): u32 {
  let reason = guardMacs(packet.frame);
  if (!reason && packet.etherType == TYPE_ARP) reason = guardArp(packet);
  if (reason) return reason;
  reason = guardSource(packet);
  if (reason) {
    reportViolation(packet, reason);
    return reason;
  }
  if (!isArpOrIcmpv6(packet)) return REASON_NONE;
  reportGatewayClaim(packet);
  return claimsGateway(packet) || claimsVirtualRange(packet) ? REASON_GUARD_GATEWAY : REASON_NONE;
}

/** Tells the main thread if an ARP or ICMPv6 frame from a port or a peer claims the gateway address. */
export function reportGatewayClaim(packet: Packet): void {
  const gateway = gatewayOf(packet.network, packet.etherType != TYPE_ARP);
  const claim = gateway && sourceMac(packet) != ROUTER_MAC ? findClaim(packet) : 0;
  if (!claim || !gatewayIs(gateway, addressHigh(packet, claim), addressLow(packet, claim))) return;
  if (gatewayMayReport(gateway))
    emitGatewayClaimed(packet.network, sourceMac(packet), gatewayAddress(gateway));
}

function guardArp(packet: Packet): u32 {
  if (packet.l3 + ARP_SIZE > packet.length) return REASON_TRUNCATED;
  const arp = packet.frame + packet.l3;
  const isMismatch = isArpForIpv4(arp) && !equal(arp + ARP_SENDER_MAC, packet.frame + ETHERNET_SOURCE, 6);
  return isMismatch ? REASON_ARP_MISMATCH : REASON_NONE;
}

/**
 * A claim of a virtual IP in the subnet passes, because the source guard allows the port that address. The
 * control plane then moves the service.
 */
function claimsVirtualRange(packet: Packet): bool {
  const claim = findClaim(packet);
  if (!claim) return false;
  const high = addressHigh(packet, claim);
  const low = addressLow(packet, claim);
  return isVirtualRange(high, low) && isServiceAddress(packet.network, high, low);
}

/** True if an ARP or ICMPv6 frame claims an address that is reserved for the core's router. */
function claimsGateway(packet: Packet): bool {
  const isArp = packet.etherType == TYPE_ARP;
  const gateway = gatewayOf(packet.network, !isArp);
  if (!gateway) return false;
  const header = packet.frame + packet.l3;
  if (isArp) return isArpForIpv4(header) && isReservedAt(packet, gateway, header + ARP_SENDER_IP);
  if (!isIcmpv6(packet)) return false;
  // Receivers may also learn the source address of any other neighbour discovery message.
  if (isReservedAt(packet, gateway, header + IPV6_SOURCE)) return true;
  const icmp = packet.frame + packet.l4;
  if (packet.l4 + NDP_SIZE > packet.length || load<u8>(icmp) != TYPE_ADVERTISEMENT) return false;
  return isReservedAt(packet, gateway, ndpTarget(icmp));
}

function isReservedAt(packet: Packet, gateway: usize, address: usize): bool {
  return gatewayReserves(gateway, addressHigh(packet, address), addressLow(packet, address));
}
