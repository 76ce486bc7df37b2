/** Tells the client of a service that nobody takes its packet: by a reset (RFC 9293 §3.10.7.1), or "port unreachable". */
import { CONFIG_TOO_BIG_PPS, config } from '../memory/config';
import { COUNTER_ANSWERED } from '../memory/counters';
import { ETHERNET_SIZE, swapMacs } from '../formats/ethernet';
import { PORT_UNREACHABLE, quotableOf, writeError } from './icmp-error';
import {
  IPV4_DESTINATION,
  IPV4_DO_NOT_FRAGMENT,
  IPV4_FRAGMENT,
  IPV4_PROTOCOL,
  IPV4_SIZE,
  IPV4_SOURCE,
  IPV4_TOTAL,
  IPV4_TTL,
  ipv4Finish,
} from '../formats/ipv4';
import {
  IPV6_DESTINATION,
  IPV6_HOP_LIMIT,
  IPV6_NEXT,
  IPV6_PAYLOAD,
  IPV6_SIZE,
  IPV6_SOURCE,
  ipv6PayloadLength,
} from '../formats/ipv6';
import { fold, sum, subtractWord } from '../formats/checksum';
import { adjust } from './readdress';
import { csumStart } from './offload';
import { hasNoTransport, kind, transport } from './flow-key';
import { load16, load32, store16, store32 } from '../memory/bytes';
import { outHasRoom, outPut } from '../rings/out';
import { destinationHigh, destinationLow, isIpv6, sourceHigh, sourceLow } from './packet';
import { PORT_TOO_BIG_BUCKET, portAt } from '../tables/port';
import { pseudoSum } from './merge';
import { takeToken } from '../memory/bucket';
import {
  PROTOCOL_TCP,
  TCP_ACK,
  TCP_ACKNOWLEDGEMENT,
  TCP_FIN,
  TCP_FLAGS,
  TCP_OFFSET,
  TCP_RST,
  TCP_SEQUENCE,
  TCP_SIZE,
  TCP_SUM,
  TCP_SYN,
  tcpFlags,
  tcpHeaderLength,
} from '../formats/tcp';

const HOP_LIMIT: u32 = 64;

/** Answers the packet that packet.ts and flow-key.ts have read, in its place. */
export function refuse(port: u32, frame: usize, length: u32): void {
  if (hasNoTransport()) return;
  const isTcp = kind == PROTOCOL_TCP;
  const quote = isTcp ? 0 : quotableOf(frame, length);
  if (isTcp ? transport + TCP_SIZE > length || tcpFlags(frame + transport) & TCP_RST : !quote) return;
  if (!outHasRoom() || !takeToken(portAt(port) + PORT_TOO_BIG_BUCKET, config(CONFIG_TOO_BIG_PPS))) return;
  swapMacs(frame);
  const ip = frame + ETHERNET_SIZE;
  const size = isTcp
    ? writeReset(ip, frame + transport)
    : writeError(ip, quote, destinationHigh, destinationLow, PORT_UNREACHABLE, 0);
  outPut(port, frame, ETHERNET_SIZE + size, 1, 0, COUNTER_ANSWERED);
}

/**
 * Turns the TCP segment that flow-key.ts has read into a reset for its receiver. The length stays, and receivers ignore the payload
 * of a reset.
 */
export function turnIntoReset(frame: usize, length: u32): void {
  const tcp = frame + transport;
  if (transport + TCP_SIZE > length || tcpFlags(tcp) & TCP_RST) return;
  const before = fold(sum(tcp, TCP_SIZE));
  // A keepalive probe has the sequence number before the one that the receiver expects (RFC 9293 §3.8.4).
  const isProbe = !(tcpFlags(tcp) & TCP_FIN) && payloadLength(frame + ETHERNET_SIZE, tcp) == 0;
  if (isProbe) store32(tcp + TCP_SEQUENCE, load32(tcp + TCP_SEQUENCE) + 1);
  store<u8>(tcp, (TCP_RST | TCP_ACK) as u8, TCP_FLAGS);
  if (!csumStart) adjust(tcp + TCP_SUM, subtractWord(fold(sum(tcp, TCP_SIZE)), before));
}

function payloadLength(ip: usize, tcp: usize): u32 {
  const headers = ((tcp - ip) as u32) + tcpHeaderLength(tcp);
  const whole = isIpv6 ? IPV6_SIZE + ipv6PayloadLength(ip) : load16(ip + IPV4_TOTAL);
  return whole > headers ? whole - headers : 0;
}

/** Returns the packet's length. */
function writeReset(ip: usize, tcp: usize): u32 {
  const flags = tcpFlags(tcp);
  const data = payloadLength(ip, tcp);
  const after = load32(tcp + TCP_SEQUENCE) + data + (flags & TCP_SYN ? 1 : 0) + (flags & TCP_FIN ? 1 : 0);
  const acknowledged = load32(tcp + TCP_ACKNOWLEDGEMENT);
  const ports = load<u32>(tcp);
  const reset = ip + (isIpv6 ? writeIpv6(ip) : writeIpv4(ip));
  const isPlain = (flags & TCP_ACK) != 0;
  memory.fill(reset, 0, TCP_SIZE);
  store<u32>(reset, rotl<u32>(ports, 16));
  store32(reset + TCP_SEQUENCE, isPlain ? acknowledged : 0);
  store32(reset + TCP_ACKNOWLEDGEMENT, isPlain ? 0 : after);
  store<u8>(reset, ((TCP_SIZE << 2) & 0xf0) as u8, TCP_OFFSET);
  store<u8>(reset, (isPlain ? TCP_RST : TCP_RST | TCP_ACK) as u8, TCP_FLAGS);
  const total = pseudoSum(ip, !isIpv6, PROTOCOL_TCP, TCP_SIZE) + sum(reset, TCP_SIZE);
  store<u16>(reset, ~fold(total) as u16, TCP_SUM);
  return ((reset - ip) as u32) + TCP_SIZE;
}

function writeIpv4(ip: usize): u32 {
  store<u64>(ip, 0);
  store<u8>(ip, 0x45);
  store16(ip + IPV4_TOTAL, IPV4_SIZE + TCP_SIZE);
  store16(ip + IPV4_FRAGMENT, IPV4_DO_NOT_FRAGMENT);
  store<u8>(ip, HOP_LIMIT as u8, IPV4_TTL);
  store<u8>(ip, PROTOCOL_TCP as u8, IPV4_PROTOCOL);
  store<u32>(ip, (destinationLow >> 32) as u32, IPV4_SOURCE);
  store<u32>(ip, (sourceLow >> 32) as u32, IPV4_DESTINATION);
  ipv4Finish(ip, IPV4_SIZE);
  return IPV4_SIZE;
}

function writeIpv6(ip: usize): u32 {
  store32(ip, 0x60000000);
  store16(ip + IPV6_PAYLOAD, TCP_SIZE);
  store<u8>(ip, PROTOCOL_TCP as u8, IPV6_NEXT);
  store<u8>(ip, HOP_LIMIT as u8, IPV6_HOP_LIMIT);
  store<u64>(ip, destinationHigh, IPV6_SOURCE);
  store<u64>(ip, destinationLow, IPV6_SOURCE + 8);
  store<u64>(ip, sourceHigh, IPV6_DESTINATION);
  store<u64>(ip, sourceLow, IPV6_DESTINATION + 8);
  return IPV6_SIZE;
}
