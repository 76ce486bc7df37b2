/**
 * Makes frames fit the path MTU to a peer, or the MTU of a port (port-mtu.ts).
 *
 * MSS clamping tells both ends of a TCP connection what fits (RFC 9293 §3.7.1, RFC 4459 §3.2), so that they
 * do not depend on ICMP. A TCP segment that is still too large is split, so that a running connection
 * continues at once when its path narrows. An IPv4 packet without DF is fragmented (RFC 791 §3.2). In both
 * cases the packet is only marked as a super-frame here, and segment.ts splits it. A UDP super-frame cannot
 * be made smaller, because the sender chose its datagram boundaries.
 */
import { adjustChecksum, fold, subtractWord, sum, word } from '../../formats/checksum';
import { TYPE_IPV4 } from '../../formats/ethernet';
import { IPV4_SIZE, ipv4HeaderLength, ipv4IsAtomic, ipv4Offset } from '../../formats/ipv4';
import { IPV6_SIZE } from '../../formats/ipv6';
import { optionSize } from '../../formats/options';
import {
  PROTOCOL_TCP,
  TCP_RST,
  TCP_SIZE,
  TCP_SUM,
  TCP_SYN,
  TCP_URG,
  tcpFlags,
  tcpHeaderLength,
} from '../../formats/tcp';
import { GSO_FRAGMENTS, GSO_NONE, GSO_UDP_L4 } from '../../formats/vnet';
import { VXLAN_SIZE } from '../../formats/vxlan';
import { load16, store16 } from '../../memory/bytes';
import { ENCRYPTION_OVERHEAD } from '../../rings/encrypted';
import { networkIsEncrypted } from '../../tables/network';
import { peerMaxPayload } from '../../tables/peer';
import {
  completeChecksum,
  fitsReserve,
  ipLengthMatches,
  tcpGsoType,
  treatAsSuperFrame,
} from '../parse/offload';
import { Packet, ipHeader, ownPseudoSum } from '../parse/packet';

const OPTION_MSS: u32 = 2;
const OPTION_MSS_SIZE: u32 = 4;
/** Linux accepts no smaller MSS. */
const MIN_MSS: u32 = 88;
/** A path that leaves fewer payload bytes for a segment or fragment is considered broken. */
const MIN_PAYLOAD: u32 = 64;
const MAX_IPV4_PACKET: u32 = 65535;

/**
 * The largest Ethernet frame of the network that fits into one datagram to the peer. The control plane
 * updates it as the path changes.
 */
export function maxFrameTo(peer: u32, network: u32): u32 {
  const payload = peerMaxPayload(peer);
  const overhead = networkIsEncrypted(network) ? VXLAN_SIZE + ENCRYPTION_OVERHEAD : VXLAN_SIZE;
  return payload > overhead ? payload - overhead : 0;
}

/**
 * The largest MSS whose segments fit into frames of `maxFrame` bytes. It does not account for IP or TCP
 * options (RFC 6691).
 */
export function maxMss(packet: Packet, maxFrame: u32): u32 {
  const headers = packet.l3 + (packet.etherType == TYPE_IPV4 ? IPV4_SIZE : IPV6_SIZE) + TCP_SIZE;
  return maxFrame < headers + MIN_MSS ? MIN_MSS : maxFrame - headers;
}

/** Lowers the MSS option of a SYN, if necessary, so that segments fit into frames of `maxFrame` bytes. */
export function clampMss(packet: Packet, maxFrame: u32): void {
  const tcp = packet.frame + packet.l4;
  const header = tcpHeaderLength(tcp);
  if (header < TCP_SIZE || packet.l4 + header > packet.length) return;
  const option = findMssOption(tcp, header);
  if (option == 0) return;
  const limit = maxMss(packet, maxFrame);
  const mss = load16(tcp + option);
  if (mss <= limit) return;
  store16(tcp + option, limit);
  // An unfinished checksum will cover the new value anyway.
  if (packet.csumStart == packet.l4) return;
  // At an odd offset, the two bytes of the value are swapped relative to the words of the checksum.
  adjustChecksum(tcp + TCP_SUM, option & 1 ? subtractWord(limit, mss) : subtractWord(word(limit), word(mss)));
}

/** The offset of the MSS value in the TCP header, or 0. */
function findMssOption(tcp: usize, header: u32): u32 {
  let at: u32 = TCP_SIZE;
  while (at < header) {
    const size = optionSize(tcp + at, tcp + header);
    if (size == 0) return 0;
    if (load<u8>(tcp + at) == OPTION_MSS) return size == OPTION_MSS_SIZE ? at + 2 : 0;
    at += size;
  }
  return 0;
}

/**
 * Arranges for an oversized frame to be split into frames of at most `maxFrame` bytes. Returns false if it
 * must not be split.
 */
export function splitToFit(packet: Packet, maxFrame: u32): bool {
  if (packet.gsoType == GSO_UDP_L4) return false;
  if (packet.gsoType != GSO_NONE) {
    const size = maxPayload(maxFrame, packet.gsoHeaders);
    if (size == 0) return false;
    packet.gsoSize = size;
    return fitsReserve(packet);
  }
  if (!ipLengthMatches(packet)) return false;
  if (packet.protocol == PROTOCOL_TCP && splitTcpSegment(packet, maxFrame)) return true;
  return packet.etherType == TYPE_IPV4 && !ipv4IsAtomic(ipHeader(packet)) && fragmentIpv4(packet, maxFrame);
}

function maxPayload(maxFrame: u32, headers: u32): u32 {
  return maxFrame < headers + MIN_PAYLOAD ? 0 : maxFrame - headers;
}

function splitTcpSegment(packet: Packet, maxFrame: u32): bool {
  const l4 = packet.l4;
  const tcp = packet.frame + l4;
  if (l4 + TCP_SIZE > packet.length || tcpFlags(tcp) & (TCP_SYN | TCP_RST | TCP_URG)) return false;
  const header = tcpHeaderLength(tcp);
  const size = maxPayload(maxFrame, l4 + header);
  if (header < TCP_SIZE || l4 + header >= packet.length || size == 0) return false;
  if (packet.csumStart == 0) {
    // The segments get new checksums, so the original one is verified first.
    const pseudo = ownPseudoSum(packet);
    if (fold(pseudo + sum(tcp, packet.length - l4)) != 0xffff) return false;
    store<u16>(tcp, fold(pseudo) as u16, TCP_SUM);
    packet.csumStart = l4;
    packet.csumOffset = TCP_SUM;
  }
  return treatAsSuperFrame(packet, tcpGsoType(packet), l4 + header, size);
}

function fragmentIpv4(packet: Packet, maxFrame: u32): bool {
  const ip = ipHeader(packet);
  const headers = packet.l3 + ipv4HeaderLength(ip);
  // Every fragment except the last carries a multiple of eight bytes.
  const size = maxPayload(maxFrame, headers) & ~7;
  if (size == 0 || headers >= packet.length) return false;
  if (ipv4Offset(ip) + packet.length - headers > MAX_IPV4_PACKET) return false;
  if (packet.csumStart) completeChecksum(packet);
  return treatAsSuperFrame(packet, GSO_FRAGMENTS, headers, size);
}
