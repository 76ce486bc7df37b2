/**
 * Which flow a classified packet belongs to (tables/flow.ts), seen from either side. An ICMP error belongs to the flow of the packet
 * that it quotes, and the first fragment of a packet shows the ports too.
 */
import { hash, hashMore, load16 } from '../memory/bytes';
import { ETHERNET_SIZE } from '../formats/ethernet';
import { l3, l4, protocol } from './classify';
import { FLOW_RESET, flowKey } from '../tables/flow';
import {
  IPV4_ID,
  IPV4_PROTOCOL,
  IPV4_SIZE,
  PROTOCOL_ICMP,
  ipv4HeaderLength,
  ipv4Offset,
} from '../formats/ipv4';
import { IPV6_NEXT, IPV6_SIZE, NEXT_FRAGMENT, NEXT_ICMPV6 } from '../formats/ipv6';
import { networkVni } from '../tables/network';
import { destinationHigh, destinationLow, isIpv6, readPacket, sourceHigh, sourceLow } from './packet';
import { PROTOCOL_TCP, TCP_ACK, TCP_FIN, TCP_RST, TCP_SIZE, TCP_SYN, tcpFlags } from '../formats/tcp';
import { PROTOCOL_UDP } from '../formats/udp';

const PROTOCOL_SCTP: u32 = 132;
/** The bytes of a transport header that are needed here. Errors quote as many at least. */
const TRANSPORT_SIZE: u32 = 8;
const FRAGMENT_SIZE: u32 = 8;
const FRAGMENT_OFFSET: u32 = 0xfff8;

/** Offset of the transport header; 0: there is none, or too little of it. */
export let transport: u32 = 0;
/** Protocol of that header. */
export let kind: u32 = 0;
export let isFragment: bool = false;

/** False: no IP packet. Sets what the other functions are about. */
export function findFlow(frame: usize, length: u32): bool {
  if (l3 != ETHERNET_SIZE || !readPacket(frame)) return false;
  transport = l4;
  kind = protocol;
  isFragment = isIpv6 ? protocol == NEXT_FRAGMENT : l4 == 0;
  if (isFragment && isIpv6) findInIpv6Fragment(frame, length);
  else if (isFragment) findInIpv4Fragment(frame + l3);
  if (transport + TRANSPORT_SIZE > length) transport = 0;
  return true;
}

function findInIpv4Fragment(ip: usize): void {
  kind = load<u8>(ip, IPV4_PROTOCOL);
  transport = ipv4Offset(ip) ? 0 : l3 + ipv4HeaderLength(ip);
}

function findInIpv6Fragment(frame: usize, length: u32): void {
  const isFirst = l4 + FRAGMENT_SIZE <= length && (load16(frame + l4 + 2) & FRAGMENT_OFFSET) == 0;
  kind = isFirst ? load<u8>(frame + l4) : 0;
  transport = isFirst ? l4 + FRAGMENT_SIZE : 0;
}

/** It is a fragment behind the first, or cut short. */
export function hasNoTransport(): bool {
  return transport == 0;
}

export function isError(frame: usize): bool {
  const type: u32 = load<u8>(frame + transport);
  if (kind == PROTOCOL_ICMP) return type == 3 || type == 4 || type == 5 || type == 11 || type == 12;
  return kind == NEXT_ICMPV6 && type < 128;
}

/** Its sender does not answer anybody. */
export function isFirstOfFlow(frame: usize, length: u32): bool {
  const type: u32 = load<u8>(frame + transport);
  if (kind == PROTOCOL_ICMP) return type == 8;
  if (kind == NEXT_ICMPV6) return type == 128;
  if (kind != PROTOCOL_TCP || transport + TCP_SIZE > length) return false;
  return (tcpFlags(frame + transport) & (TCP_SYN | TCP_ACK)) == TCP_SYN;
}

/** A connection is accepted. */
export function isAccepted(frame: usize, length: u32): bool {
  if (kind != PROTOCOL_TCP || transport + TCP_SIZE > length) return false;
  return (tcpFlags(frame + transport) & (TCP_SYN | TCP_ACK)) == (TCP_SYN | TCP_ACK);
}

export function isReset(frame: usize, length: u32): bool {
  if (kind != PROTOCOL_TCP || transport + TCP_SIZE > length) return false;
  return (tcpFlags(frame + transport) & TCP_RST) != 0;
}

/** What it says about the end of the connection, as state of the flow; `done`: its sender's. */
export function endOfFlow(frame: usize, length: u32, done: u32): u32 {
  if (kind != PROTOCOL_TCP || transport + TCP_SIZE > length) return 0;
  const flags = tcpFlags(frame + transport);
  if (flags & TCP_RST) return FLOW_RESET | done;
  return flags & TCP_FIN ? done : 0;
}

/** What all fragments of a packet have in common. */
export function packetHash(network: u32, frame: usize): u64 {
  const source = hashMore(hash(sourceHigh), sourceLow);
  const both = hashMore(hashMore(source, destinationHigh), destinationLow);
  const identification: u32 = isIpv6 ? load<u32>(frame + l4, 4) : load<u16>(frame + l3, IPV4_ID);
  return hashMore(both, ((identification as u64) << 32) | network);
}

/** Makes its flow the one that is looked for. */
export function seekFlow(network: u32, frame: usize, length: u32, isToContainer: bool): void {
  seek(network, portsAt(frame + transport, length - transport, kind), kind, isToContainer);
}

/** Of the packet that an error quotes: its IP header, its protocol, and its transport header. */
export let quoted: usize = 0;
export let quotedKind: u32 = 0;
export let quotedTransport: usize = 0;

/** False: the error quotes too little. */
export function findQuoted(frame: usize, length: u32): bool {
  quoted = frame + transport + TRANSPORT_SIZE;
  const size = length - transport - TRANSPORT_SIZE;
  if (size < IPV4_SIZE) return false;
  const headers = isIpv6 ? IPV6_SIZE : ipv4HeaderLength(quoted);
  if (headers < IPV4_SIZE || size < headers + TRANSPORT_SIZE) return false;
  quotedKind = isIpv6 ? load<u8>(quoted, IPV6_NEXT) : load<u8>(quoted, IPV4_PROTOCOL);
  quotedTransport = quoted + headers;
  return true;
}

/** The same for the packet that an error quotes. False: it quotes too little. */
export function seekQuotedFlow(network: u32, frame: usize, length: u32, isToContainer: bool): bool {
  if (!findQuoted(frame, length)) return false;
  const size = length - ((quotedTransport - frame) as u32);
  readPacket(quoted - l3);
  seek(network, portsAt(quotedTransport, size, quotedKind), quotedKind, isToContainer);
  readPacket(frame);
  return true;
}

/** The same for a container's flow with itself, whose own port is in the first half. */
export function seekOwnFlow(network: u32, proto: u32, ports: u32): void {
  flowKey(networkVni(network), proto, ports, sourceHigh, sourceLow, sourceHigh, sourceLow);
}

function seek(network: u32, ports: u32, proto: u32, isToContainer: bool): void {
  const vni = networkVni(network);
  if (!isToContainer) flowKey(vni, proto, ports, sourceHigh, sourceLow, destinationHigh, destinationLow);
  else flowKey(vni, proto, rotl<u32>(ports, 16), destinationHigh, destinationLow, sourceHigh, sourceLow);
}

/** As they stand in the packet; of echo its identifier, on both sides. 0: the protocol has none. */
function portsAt(at: usize, size: u32, proto: u32): u32 {
  if (size < TRANSPORT_SIZE) return 0;
  if (proto == PROTOCOL_TCP || proto == PROTOCOL_UDP || proto == PROTOCOL_SCTP) return load<u32>(at);
  const type: u32 = load<u8>(at);
  const isEcho = proto == PROTOCOL_ICMP ? type == 8 || type == 0 : proto == NEXT_ICMPV6 && (type & ~1) == 128;
  if (!isEcho) return 0;
  const identifier: u32 = load<u16>(at, 4);
  return identifier | (identifier << 16);
}
