/**
 * A classified IP packet by the same names in both families: its addresses, as two halves each (neighbour.ts), and its hop limit.
 *
 * Results are scratch, as in classify.ts. No IPv6 packet can pass for one of IPv4 by its addresses: `isHost` refuses them.
 */
import { load16 } from '../memory/bytes';
import { fold, headerSum, subtractWord } from '../formats/checksum';
import { etherType, l3 } from './classify';
import { TYPE_IPV4, TYPE_IPV6 } from '../formats/ethernet';
import {
  IPV4_DESTINATION,
  IPV4_SOURCE,
  IPV4_SUM,
  IPV4_TOTAL,
  IPV4_TTL,
  ipv4HeaderLength,
} from '../formats/ipv4';
import { IPV6_DESTINATION, IPV6_HOP_LIMIT, IPV6_SIZE, IPV6_SOURCE, ipv6PayloadLength } from '../formats/ipv6';
import { MAPPED_HIGH, mappedLow } from '../tables/neighbour';

export let isIpv6: bool = false;
export let sourceHigh: u64 = 0;
export let sourceLow: u64 = 0;
export let destinationHigh: u64 = 0;
export let destinationLow: u64 = 0;

/** False: the frame carries none. */
export function readPacket(frame: usize): bool {
  const ip = frame + l3;
  isIpv6 = etherType == TYPE_IPV6;
  if (isIpv6) {
    sourceHigh = load<u64>(ip, IPV6_SOURCE);
    sourceLow = load<u64>(ip, IPV6_SOURCE + 8);
    destinationHigh = load<u64>(ip, IPV6_DESTINATION);
    destinationLow = load<u64>(ip, IPV6_DESTINATION + 8);
    return true;
  }
  if (etherType != TYPE_IPV4) return false;
  sourceHigh = MAPPED_HIGH;
  sourceLow = mappedLow(ip + IPV4_SOURCE);
  destinationHigh = MAPPED_HIGH;
  destinationLow = mappedLow(ip + IPV4_DESTINATION);
  return true;
}

/** It is as long as its header says, and that is unharmed (RFC 1812 §5.2.2); what pads a short frame is no part of it. */
export function isSound(frame: usize, length: u32): bool {
  const ip = frame + l3;
  const left = length - l3;
  if (isIpv6) return IPV6_SIZE + ipv6PayloadLength(ip) <= left;
  const header = ipv4HeaderLength(ip);
  const total = load16(ip + IPV4_TOTAL);
  return total >= header && total <= left && headerSum(ip, header) == 0xffff;
}

/** An address of the packet is one that a host can have: not a group's, not this network's or host's own. */
export function isHost(high: u64, low: u64): bool {
  // IPv4-mapped addresses, too, are within ::/64, which is nobody's (RFC 4291 §2.4).
  if (isIpv6) return high != 0 && (high & 0xff) != 0xff;
  const first = (low >> 32) & 0xff;
  return first != 0 && first != 127 && first < 224;
}

/** Never of IPv4: such addresses have no routers. */
export function isSourceLinkLocal(): bool {
  return isIpv6 && (sourceHigh & 0xc0ff) == 0x80fe;
}

export function hopLimit(frame: usize): u32 {
  return isIpv6 ? load<u8>(frame + l3, IPV6_HOP_LIMIT) : load<u8>(frame + l3, IPV4_TTL);
}

/** One less; a wrong checksum stays wrong (RFC 1624). */
export function lowerHopLimit(frame: usize): void {
  const ip = frame + l3;
  if (isIpv6) {
    store<u8>(ip, load<u8>(ip, IPV6_HOP_LIMIT) - 1, IPV6_HOP_LIMIT);
    return;
  }
  store<u8>(ip, load<u8>(ip, IPV4_TTL) - 1, IPV4_TTL);
  const before: u32 = ~(load<u16>(ip, IPV4_SUM) as u32) & 0xffff;
  store<u16>(ip, ~fold(subtractWord(before, 1)) as u16, IPV4_SUM);
}
