/**
 * Tells which frames must be made to fit the MTU of a local port.
 *
 * A packet above that MTU comes from the host link, from a network or a host with a larger MTU, or from a
 * container that still has an earlier MTU. A container's own interface accepts such a packet from the port's
 * TAP, so it is delivered whole. A bridge or a veth pair behind the TAP would drop it silently. Super-frames
 * pass both, whatever the size of their segments.
 */
import { GSO_NONE } from '../../formats/vnet';
import { isGroup, loadMac } from '../../memory/bytes';
import { HOST_PORT } from '../../memory/layout';
import { bindingMac, bindingOf } from '../../tables/binding';
import { PORT_STRICT_MTU, portHas, portMtu } from '../../tables/port';
import { Action, REWRITE_DESTINATION_MAC } from '../action';
import { Packet } from '../parse/packet';

/** True for a single frame that is above the port's MTU, and that could be lost behind the port's TAP. */
export function exceedsPort(packet: Packet, action: Action, port: u32): bool {
  if (packet.length <= maxFrameAt(packet, port)) return false;
  return packet.gsoType == GSO_NONE && enforcesMtu(packet, action, port);
}

export function maxFrameAt(packet: Packet, port: u32): u32 {
  return packet.l3 + portMtu(port);
}

/** False if the frame's receiver is known to accept any size that the core writes to the port's TAP. */
export function enforcesMtu(packet: Packet, action: Action, port: u32): bool {
  if (port == HOST_PORT) return false;
  const binding = bindingOf(port);
  if (!binding || portHas(port, PORT_STRICT_MTU)) return true;
  if (action.rewrites & REWRITE_DESTINATION_MAC) return action.destinationMac != bindingMac(binding);
  return !isGroup(packet.frame) && loadMac(packet.frame) != bindingMac(binding);
}
