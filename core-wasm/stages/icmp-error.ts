/**
 * ICMP errors of both families (RFC 792, RFC 4443), made from the packet that they are about, in its place.
 *
 * Errors are not answered with errors, nor groups (RFC 1122 §3.2.2, RFC 4443 §2.4 e). The answer is smaller than what it
 * answers, or has at most 48 bytes more.
 */
import { load16, store16, store32 } from '../memory/bytes';
import { l3, l4, protocol } from './classify';
import { fold, sum } from '../formats/checksum';
import {
  IPV4_DESTINATION,
  IPV4_DO_NOT_FRAGMENT,
  IPV4_FRAGMENT,
  IPV4_PROTOCOL,
  IPV4_SIZE,
  IPV4_SOURCE,
  IPV4_TOTAL,
  IPV4_TTL,
  PROTOCOL_ICMP,
  ipv4Finish,
  ipv4HeaderLength,
  ipv4Offset,
} from '../formats/ipv4';
import {
  IPV6_DESTINATION,
  IPV6_SIZE,
  IPV6_SOURCE,
  MIN_MTU_IPV6,
  NEXT_FRAGMENT,
  NEXT_ICMPV6,
  icmpv6Begin,
  icmpv6Finish,
} from '../formats/ipv6';
import { TYPE_REDIRECT } from '../formats/ndp';
import { destinationHigh, destinationLow, isHost, isIpv6, sourceHigh, sourceLow } from './packet';

// Type and code: those of ICMP in the upper half, of ICMPv6 in the lower.
export const ADDRESS_UNREACHABLE: u32 = 0x0301_0103;
export const PORT_UNREACHABLE: u32 = 0x0303_0104;
export const PROHIBITED: u32 = 0x030d_0101;
export const TIME_EXCEEDED: u32 = 0x0b00_0300;
export const TOO_BIG: u32 = 0x0304_0200;
/** Of IPv6 alone: the answer could not find back to a link-local address. */
export const BEYOND_SCOPE: u32 = 0x0000_0102;

const ICMP_SIZE: u32 = 8;
/** Unreachable, quench, redirect, time exceeded, parameter problem: one bit each. */
const ICMP_ERRORS: u32 = (1 << 3) | (1 << 4) | (1 << 5) | (1 << 11) | (1 << 12);
/** Types from here on are no errors. */
const ICMPV6_INFORMATIONAL: u32 = 128;
const FRAGMENT_SIZE: u32 = 8;
const TTL: u32 = 64;
/** RFC 1812 §4.3.2.3: as much of the packet as keeps the answer within 576 bytes. */
const QUOTE_IPV4: u32 = 576 - IPV4_SIZE - ICMP_SIZE;
const QUOTE_IPV6: u32 = MIN_MTU_IPV6 - IPV6_SIZE - ICMP_SIZE;

/** Bytes to quote of the packet that packet.ts has read; 0: its sender is not to be told. */
export function quotable(frame: usize, length: u32): u32 {
  return isHost(destinationHigh, destinationLow) ? quotableOf(frame, length) : 0;
}

/** The same where the destination is known to be one host's. */
export function quotableOf(frame: usize, length: u32): u32 {
  if (!isHost(sourceHigh, sourceLow)) return 0;
  if (isIpv6) return isErrorIpv6(frame, length) ? 0 : min(length - l3, QUOTE_IPV6);
  return ipv4Offset(frame + l3) != 0 || isErrorIpv4(frame, length) ? 0 : min(length - l3, QUOTE_IPV4);
}

function isErrorIpv4(frame: usize, length: u32): bool {
  // Not by `l4`: a first fragment has none, and may be of an error as well.
  if (load<u8>(frame + l3, IPV4_PROTOCOL) != PROTOCOL_ICMP) return false;
  const icmp = l3 + ipv4HeaderLength(frame + l3);
  const type: u32 = icmp < length ? load<u8>(frame + icmp) : 31;
  return type < 32 && ((ICMP_ERRORS >> type) & 1) != 0;
}

/** Or might be one: what comes in later fragments does not say. */
function isErrorIpv6(frame: usize, length: u32): bool {
  let kind = protocol;
  let at = l4;
  if (kind == NEXT_FRAGMENT) {
    if (at + FRAGMENT_SIZE > length || (load16(frame + at + 2) & 0xfff8) != 0) return true;
    kind = load<u8>(frame + at);
    at += FRAGMENT_SIZE;
  }
  if (kind != NEXT_ICMPV6) return false;
  const type: u32 = at < length ? load<u8>(frame + at) : 0;
  return type < ICMPV6_INFORMATIONAL || type == TYPE_REDIRECT;
}

/** `high` and `low`: whom it comes from; `detail`: the 32 bits behind type, code and checksum. Returns the packet's length. */
export function writeError(ip: usize, quote: u32, high: u64, low: u64, kind: u32, detail: u32): u32 {
  return isIpv6
    ? writeIpv6(ip, quote, high, low, kind << 16, detail)
    : writeIpv4(ip, quote, (low >> 32) as u32, kind & 0xffff0000, detail);
}

function writeIpv4(ip: usize, quote: u32, from: u32, kind: u32, detail: u32): u32 {
  const icmp = ip + IPV4_SIZE;
  memory.copy(icmp + ICMP_SIZE, ip, quote);
  const total = IPV4_SIZE + ICMP_SIZE + quote;
  store<u64>(ip, 0);
  store<u8>(ip, 0x45);
  store16(ip + IPV4_TOTAL, total);
  store16(ip + IPV4_FRAGMENT, IPV4_DO_NOT_FRAGMENT);
  store<u8>(ip, TTL as u8, IPV4_TTL);
  store<u8>(ip, PROTOCOL_ICMP as u8, IPV4_PROTOCOL);
  store<u32>(ip, from, IPV4_SOURCE);
  store<u32>(ip, (sourceLow >> 32) as u32, IPV4_DESTINATION);
  ipv4Finish(ip, IPV4_SIZE);
  store32(icmp, kind);
  store32(icmp + 4, detail);
  store<u16>(icmp, ~fold(sum(icmp, ICMP_SIZE + quote)) as u16, 2);
  return total;
}

function writeIpv6(ip: usize, quote: u32, high: u64, low: u64, kind: u32, detail: u32): u32 {
  const icmp = ip + IPV6_SIZE;
  memory.copy(icmp + ICMP_SIZE, ip, quote);
  const size = ICMP_SIZE + quote;
  icmpv6Begin(ip, size, TTL);
  store<u64>(ip, high, IPV6_SOURCE);
  store<u64>(ip, low, IPV6_SOURCE + 8);
  store<u64>(ip, sourceHigh, IPV6_DESTINATION);
  store<u64>(ip, sourceLow, IPV6_DESTINATION + 8);
  store32(icmp, kind);
  store32(icmp + 4, detail);
  icmpv6Finish(ip, icmp, size);
  return IPV6_SIZE + size;
}
