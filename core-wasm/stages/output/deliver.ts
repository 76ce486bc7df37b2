/**
 * Queues a frame for a local port. A super-frame is delivered whole if the port supports that offload, and is
 * segmented otherwise. A packet that is marked for fragmentation is always split.
 *
 * The functions return the reason to drop the frame, or REASON_NONE. `verdict` is 1 if this copy counts the
 * frame as delivered, and 0 for the further copies of a flooded frame.
 */
import { GSO_FRAGMENTS, GSO_NONE, GSO_UDP_L4, setGso, setPartial } from '../../formats/vnet';
import { VXLAN_SIZE } from '../../formats/vxlan';
import { COUNTER_DELIVERED } from '../../memory/counters';
import { REASON_NONE, REASON_OUT_FULL } from '../../memory/reason';
import { LOCAL_ARENA, outPut } from '../../rings/out';
import { arenaCursor, arenaKeep, txHasRoom } from '../../rings/transmit';
import { PORT_OFFLOAD, PORT_USO, portHas } from '../../tables/port';
import { Packet, isFromPeer } from '../parse/packet';
import { segment, segmentStride } from './segment';

export function deliver(packet: Packet, port: u32, verdict: u32): u32 {
  const type = packet.gsoType;
  if (type == GSO_FRAGMENTS) return deliverSegments(packet, port, verdict);
  // A peer's super-frame is always delivered whole, because the kernel accepts it from any TAP.
  if (
    type != GSO_NONE &&
    !isFromPeer(packet) &&
    !portHas(port, type == GSO_UDP_L4 ? PORT_USO : PORT_OFFLOAD)
  ) {
    return deliverSegments(packet, port, verdict);
  }
  const vnet = outPut(port, packet.frame, packet.length, 1, verdict, COUNTER_DELIVERED);
  if (!vnet) return REASON_OUT_FULL;
  if (packet.csumStart) setPartial(vnet, packet.csumStart, packet.csumOffset);
  if (type != GSO_NONE) setGso(vnet, type | packet.gsoEcn, packet.gsoSize, packet.gsoHeaders);
  return REASON_NONE;
}

function deliverSegments(packet: Packet, port: u32, verdict: u32): u32 {
  if (!txHasRoom(LOCAL_ARENA)) return REASON_OUT_FULL;
  const start = arenaCursor(LOCAL_ARENA);
  const bytes = segment(packet, start, 0, 0, 0);
  if (!bytes) return REASON_OUT_FULL;
  arenaKeep(LOCAL_ARENA, bytes);
  const stride = segmentStride(packet, 0);
  for (let at: u32 = 0; at < bytes; at += stride) {
    const length = min(stride, bytes - at) - VXLAN_SIZE;
    const isQueued =
      outPut(port, start + at + VXLAN_SIZE, length, 1, at ? 0 : verdict, COUNTER_DELIVERED) != 0;
    if (!isQueued) return at ? REASON_NONE : REASON_OUT_FULL;
  }
  return REASON_NONE;
}
