/**
 * Receives the probes of the fast path's UDP port, whose format is in proto/fast-path/frames.ts. A response
 * is passed to the main thread. A request is answered through the punt TAP, and gets a cache entry, so that
 * the kernel answers the sender's next requests, even while this daemon is down. A host may receive larger
 * packets than it can send. The core shortens the response to such a request.
 *
 * The sender leaves the UDP checksum unfinished, because some network cards corrupt such checksums inside
 * VXLAN. A probe with a wrong checksum is dropped, which keeps the path in user space.
 */
import { fold, sum } from '../formats/checksum';
import { TYPE_IPV6 } from '../formats/ethernet';
import { IPV6_DESTINATION, IPV6_PAYLOAD, IPV6_SIZE } from '../formats/ipv6';
import { PROTOCOL_UDP, UDP_LENGTH, UDP_SIZE, UDP_SUM } from '../formats/udp';
import { GSO_NONE } from '../formats/vnet';
import { VXLAN_SIZE } from '../formats/vxlan';
import { loadMac, store16, storeMac } from '../memory/bytes';
import { count } from '../memory/count';
import { COUNTER_PUNTED } from '../memory/counters';
import { REASON_BAD_PROBE } from '../memory/reason';
import { puntProbe } from '../rings/punt';
import { cacheProbe } from '../stages/cache/probe';
import { ipLengthMatches } from '../stages/parse/offload';
import { Packet, ipHeader, isTagged, ownPseudoSum } from '../stages/parse/packet';
import { isCacheOn } from '../tables/flow-cache/flow-cache';
import { PEER_IP, nameLength, peerAt, peerMaxPayload } from '../tables/peer';
import { sendProbeResponse } from './execute';

const REQUEST_MAC: u64 = 0x020000000001;
const RESPONSE_MAC: u64 = 0x020000000002;
/** The first byte of the UDP payload. The main thread tells probes from other punted messages by it. */
const TYPE_FAST_PATH_PROBE: u32 = 18;
/** The headers, the type and the token. */
const SMALLEST_PROBE: u32 = 70;

/** Handles a parsed frame with VNI 0 from a peer. Returns the reason to drop it, or REASON_NONE. */
export function receiveProbe(packet: Packet): u32 {
  if (!isWellFormed(packet) || !hasRightChecksum(packet)) return REASON_BAD_PROBE;
  const mac = loadMac(packet.frame);
  if (mac == REQUEST_MAC) return answer(packet);
  return mac == RESPONSE_MAC ? toMainThread(packet) : REASON_BAD_PROBE;
}

function isWellFormed(packet: Packet): bool {
  if (packet.etherType != TYPE_IPV6 || isTagged(packet) || !ipLengthMatches(packet)) return false;
  if (packet.protocol != PROTOCOL_UDP || packet.l4 != packet.l3 + IPV6_SIZE) return false;
  const payload = packet.l4 + UDP_SIZE;
  if (packet.gsoType != GSO_NONE || payload >= packet.length) return false;
  return load<u8>(packet.frame + payload) == TYPE_FAST_PATH_PROBE;
}

/** A checksum that is still unfinished has passed no network card. */
function hasRightChecksum(packet: Packet): bool {
  if (packet.csumStart) return true;
  return (
    fold(fold(sum(packet.frame + packet.l4, packet.length - packet.l4)) + ownPseudoSum(packet)) == 0xffff
  );
}

function answer(packet: Packet): u32 {
  const frame = packet.frame;
  const maxFrame = max(peerMaxPayload(packet.peer), VXLAN_SIZE + SMALLEST_PROBE) - VXLAN_SIZE;
  if (isCacheOn()) cacheProbe(packet, RESPONSE_MAC, maxFrame);
  if (packet.length > maxFrame) shorten(packet, maxFrame);
  storeMac(frame, RESPONSE_MAC);
  // The punt TAP's program sends a frame to its IPv6 destination.
  memory.copy(ipHeader(packet) + IPV6_DESTINATION, peerAt(packet.peer) + PEER_IP, 16);
  store<u16>(frame + packet.l4 + UDP_SUM, fold(ownPseudoSum(packet)) as u16);
  return sendProbeResponse(packet);
}

function shorten(packet: Packet, length: u32): void {
  packet.length = length;
  store16(ipHeader(packet) + IPV6_PAYLOAD, length - packet.l4);
  store16(packet.frame + packet.l4 + UDP_LENGTH, length - packet.l4);
}

function toMainThread(packet: Packet): u32 {
  const payload = packet.l4 + UDP_SIZE;
  const sender = peerAt(packet.peer);
  const reason = puntProbe(packet.frame + payload, packet.length - payload, sender, nameLength(sender), 0);
  if (!reason) count(COUNTER_PUNTED, 1);
  return reason;
}
