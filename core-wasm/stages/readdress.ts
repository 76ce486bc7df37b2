/**
 * Gives a packet other addresses and ports. Checksums are adjusted by the difference (RFC 1624), so that a wrong one stays wrong.
 */
import { fold, headerSum, subtractWord } from '../formats/checksum';
import { csumStart } from './offload';
import { IPV4_DESTINATION, IPV4_SOURCE, IPV4_SUM, ipv4AddressSum } from '../formats/ipv4';
import { IPV6_DESTINATION, IPV6_SOURCE, ipv6AddressSum } from '../formats/ipv6';
import { isIpv6 } from './packet';
import { PROTOCOL_TCP, TCP_SUM } from '../formats/tcp';
import { UDP_SUM, udpSum } from '../formats/udp';

/** Adds a difference to what a finished checksum covers. */
export function adjust(at: usize, difference: u32): void {
  const sum: u32 = load<u16>(at);
  store<u16>(at, ~fold((~sum & 0xffff) + difference) as u16);
}

/** Writes the addresses, as two halves each; returns by how much their sum has changed. */
export function putAddresses(
  ip: usize,
  sourceHigh: u64,
  sourceLow: u64,
  destinationHigh: u64,
  destinationLow: u64,
): u32 {
  if (isIpv6) {
    const before = ipv6AddressSum(ip);
    store<u64>(ip, sourceHigh, IPV6_SOURCE);
    store<u64>(ip, sourceLow, IPV6_SOURCE + 8);
    store<u64>(ip, destinationHigh, IPV6_DESTINATION);
    store<u64>(ip, destinationLow, IPV6_DESTINATION + 8);
    return fold(subtractWord(ipv6AddressSum(ip), before));
  }
  const before = ipv4AddressSum(ip);
  store<u32>(ip, (sourceLow >> 32) as u32, IPV4_SOURCE);
  store<u32>(ip, (destinationLow >> 32) as u32, IPV4_DESTINATION);
  const difference = fold(subtractWord(ipv4AddressSum(ip), before));
  adjust(ip + IPV4_SUM, difference);
  return difference;
}

/** Writes the ports, as they stand in packets, and adjusts the checksum of TCP or UDP, also to other addresses. */
export function putPorts(transport: usize, kind: u32, ports: u32, addressDifference: u32): void {
  const before = headerSum(transport, 4);
  store<u32>(transport, ports);
  const at = transport + (kind == PROTOCOL_TCP ? TCP_SUM : UDP_SUM);
  const sum: u32 = load<u16>(at);
  if (csumStart) {
    // Only the pseudo-header's sum stands there.
    store<u16>(at, fold(sum + addressDifference) as u16);
    return;
  }
  if (kind != PROTOCOL_TCP && sum == 0) return;
  const difference = addressDifference + subtractWord(headerSum(transport, 4), before);
  const next = ~fold((~sum & 0xffff) + difference) & 0xffff;
  store<u16>(at, (kind == PROTOCOL_TCP ? next : udpSum(next)) as u16);
}
