/**
 * Applies the REWRITE_ flags of an Action to the frame. Checksums are updated incrementally (RFC 1624), so a
 * wrong one stays wrong.
 */
import { adjustChecksum, fold, headerSum, subtractWord, sum } from '../../formats/checksum';
import { ETHERNET_SOURCE } from '../../formats/ethernet';
import { IPV4_DESTINATION, IPV4_SOURCE, IPV4_SUM, IPV4_TTL, ipv4AddressSum } from '../../formats/ipv4';
import { IPV6_DESTINATION, IPV6_HOP_LIMIT, IPV6_SOURCE, ipv6AddressSum } from '../../formats/ipv6';
import {
  PROTOCOL_TCP,
  TCP_ACK,
  TCP_ACKNOWLEDGEMENT,
  TCP_FIN,
  TCP_FLAGS,
  TCP_RST,
  TCP_SEQUENCE,
  TCP_SIZE,
  TCP_SUM,
  tcpFlags,
} from '../../formats/tcp';
import { UDP_SUM, udpSum } from '../../formats/udp';
import { load32, store32, storeMac } from '../../memory/bytes';
import {
  Action,
  REWRITE_DESTINATION_MAC,
  REWRITE_NAT,
  REWRITE_QUOTE,
  REWRITE_RESET,
  REWRITE_SOURCE_MAC,
  REWRITE_TTL,
  REWRITE_WRONG_ACK,
} from '../action';
import { Packet, Tuple, ipHeader } from '../parse/packet';
import { tcpPayloadLength } from '../parse/tuple';

const ICMP_SUM: usize = 2;

export function rewrite(packet: Packet, action: Action): void {
  const rewrites = action.rewrites;
  if (rewrites & REWRITE_DESTINATION_MAC) storeMac(packet.frame, action.destinationMac);
  if (rewrites & REWRITE_SOURCE_MAC) storeMac(packet.frame + ETHERNET_SOURCE, action.sourceMac);
  if (rewrites & REWRITE_TTL) decrementTtl(packet);
  if (rewrites & REWRITE_NAT) applyNat(packet, action);
  if (rewrites & REWRITE_WRONG_ACK) turnIntoWrongAck(packet);
}

/** No window exceeds 2^30 (RFC 7323 §2.3). */
function turnIntoWrongAck(packet: Packet): void {
  const tcp = packet.frame + packet.transport;
  const before = fold(sum(tcp, TCP_SIZE));
  store32(tcp + TCP_ACKNOWLEDGEMENT, load32(tcp + TCP_ACKNOWLEDGEMENT) + 0x6000_0000);
  store<u8>(tcp, TCP_ACK as u8, TCP_FLAGS);
  if (!packet.csumStart) adjustChecksum(tcp + TCP_SUM, subtractWord(fold(sum(tcp, TCP_SIZE)), before));
}

function decrementTtl(packet: Packet): void {
  const ip = ipHeader(packet);
  if (packet.isIpv6) {
    store<u8>(ip, load<u8>(ip, IPV6_HOP_LIMIT) - 1, IPV6_HOP_LIMIT);
    return;
  }
  store<u8>(ip, load<u8>(ip, IPV4_TTL) - 1, IPV4_TTL);
  adjustChecksum(ip + IPV4_SUM, subtractWord(0, 1));
}

function applyNat(packet: Packet, action: Action): void {
  if (action.rewrites & REWRITE_RESET) turnIntoReset(packet);
  const ip = ipHeader(packet);
  const tuple = action.tuple;
  const difference = inline.always(replaceAddresses(packet, ip, tuple));
  if (action.rewrites & REWRITE_QUOTE) replaceQuote(packet, action.quote, difference);
  else if (packet.transport) replacePorts(packet, tuple, difference);
}

/**
 * Writes the tuple's addresses into the IP header at `ip`. Returns the change of their sum, which transport
 * checksums cover too.
 */
function replaceAddresses(packet: Packet, ip: usize, tuple: Tuple): u32 {
  if (packet.isIpv6) {
    const before = ipv6AddressSum(ip);
    storeAddresses(ip, true, tuple.sourceHigh, tuple.sourceLow, tuple.destinationHigh, tuple.destinationLow);
    return fold(subtractWord(ipv6AddressSum(ip), before));
  }
  const before = ipv4AddressSum(ip);
  store<u32>(ip, (tuple.sourceLow >> 32) as u32, IPV4_SOURCE);
  store<u32>(ip, (tuple.destinationLow >> 32) as u32, IPV4_DESTINATION);
  const difference = fold(subtractWord(ipv4AddressSum(ip), before));
  adjustChecksum(ip + IPV4_SUM, difference);
  return difference;
}

/** Writes the source and destination address into an IP header, and leaves all checksums unchanged. */
export function storeAddresses(
  ip: usize,
  isIpv6: bool,
  fromHigh: u64,
  fromLow: u64,
  toHigh: u64,
  toLow: u64,
): void {
  if (isIpv6) {
    store<u64>(ip, fromHigh, IPV6_SOURCE);
    store<u64>(ip, fromLow, IPV6_SOURCE + 8);
    store<u64>(ip, toHigh, IPV6_DESTINATION);
    store<u64>(ip, toLow, IPV6_DESTINATION + 8);
  } else {
    store<u32>(ip, (fromLow >> 32) as u32, IPV4_SOURCE);
    store<u32>(ip, (toLow >> 32) as u32, IPV4_DESTINATION);
  }
}

/** Writes the tuple's ports, and updates the TCP or UDP checksum for the new ports and addresses. */
function replacePorts(packet: Packet, tuple: Tuple, addressDifference: u32): void {
  const transport = packet.frame + packet.transport;
  const isTcp = tuple.protocol == PROTOCOL_TCP;
  const before = headerSum(transport, 4);
  store<u32>(transport, tuple.ports);
  const at = transport + (isTcp ? TCP_SUM : UDP_SUM);
  // A truncated TCP header has no checksum, and the next datagram may start there.
  if (at + 2 > packet.frame + packet.length) return;
  const checksum: u32 = load<u16>(at);
  if (packet.csumStart) {
    // An unfinished checksum field contains only the pseudo-header sum, which does not cover the ports.
    store<u16>(at, fold(checksum + addressDifference) as u16);
    return;
  }
  if (!isTcp && checksum == 0) return;
  adjustChecksum(at, addressDifference + subtractWord(headerSum(transport, 4), before));
  if (!isTcp) store<u16>(at, udpSum(load<u16>(at)) as u16);
}

/**
 * Translates the packet that an ICMP error quotes. The ICMPv6 checksum also covers the error's own addresses.
 */
function replaceQuote(packet: Packet, quote: Tuple, addressDifference: u32): void {
  const ip = packet.frame + packet.quotedIp;
  const size = packet.quotedTransport - packet.quotedIp + 4;
  const before = sum(ip, size);
  replaceAddresses(packet, ip, quote);
  store<u32>(packet.frame + packet.quotedTransport, quote.ports);
  const difference = subtractWord(sum(ip, size), before % 0xffff) + (packet.isIpv6 ? addressDifference : 0);
  adjustChecksum(packet.frame + packet.transport + ICMP_SUM, difference);
}

/**
 * Turns a TCP segment into a reset for its receiver. The length stays the same, because receivers ignore the
 * payload of a reset.
 */
function turnIntoReset(packet: Packet): void {
  const tcp = packet.frame + packet.transport;
  const before = fold(sum(tcp, TCP_SIZE));
  // A keepalive probe has the sequence number before the one that the receiver expects (RFC 9293 §3.8.4).
  const isProbe = !(tcpFlags(tcp) & TCP_FIN) && tcpPayloadLength(packet) == 0;
  if (isProbe) store32(tcp + TCP_SEQUENCE, load32(tcp + TCP_SEQUENCE) + 1);
  store<u8>(tcp, (TCP_RST | TCP_ACK) as u8, TCP_FLAGS);
  if (!packet.csumStart) adjustChecksum(tcp + TCP_SUM, subtractWord(fold(sum(tcp, TCP_SIZE)), before));
}
