/**
 * Guards the datagrams of a limited session (tables/session.ts), whose sender is a worker.
 *
 * A peer's frame never leaves its network in the core, but a container's reply follows the source address. A
 * worker could therefore have its payload echoed into another network, or pose as one of its containers.
 */
import { ETHERNET_SIZE } from '../../formats/ethernet';
import { VXLAN_SIZE, vxlanVni } from '../../formats/vxlan';
import { egressNetworkOf, gatewayCovers, gatewayOf, routedNetworkOf } from '../../tables/gateway';
import { NO_NETWORK, findVni, networkVni } from '../../tables/network';
import { sessionCarries, sessionPeer } from '../../tables/session';
import { NO_PORT, Packet, parse } from '../parse/packet';
import { parseAddresses } from '../parse/tuple';

/**
 * False if the session does not carry the VNI at `vxlan`, or the network of the source address. A malformed
 * datagram passes, because decapsulation has the reason for it. Overwrites the packet.
 */
export function isGranted(packet: Packet, session: u32, vxlan: usize, length: u32): bool {
  if (length < VXLAN_SIZE + ETHERNET_SIZE) return true;
  if (!sessionCarries(session, vxlanVni(vxlan))) return false;
  const network = findVni(vxlanVni(vxlan));
  if (network == NO_NETWORK) return true;
  parse(packet, network, NO_PORT, sessionPeer(session), vxlan + VXLAN_SIZE, length - VXLAN_SIZE);
  if (!parseAddresses(packet)) return true;
  const high = packet.tuple.sourceHigh;
  const low = packet.tuple.sourceLow;
  const gateway = gatewayOf(network, packet.isIpv6);
  if (!gateway || gatewayCovers(gateway, high, low)) return true;
  const routed = routedNetworkOf(high, low);
  const source = routed == NO_NETWORK ? egressNetworkOf(high, low) : routed;
  return source == NO_NETWORK || sessionCarries(session, networkVni(source));
}
