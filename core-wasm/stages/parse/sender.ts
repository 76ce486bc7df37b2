/** Identifies the sender of a frame for fair queueing (pipeline/fair-queue/). */
import { ETHERNET_SIZE, ETHERNET_SOURCE, ETHERNET_TYPE, TYPE_IPV4, TYPE_IPV6 } from '../../formats/ethernet';
import { IPV4_SIZE, IPV4_SOURCE } from '../../formats/ipv4';
import { IPV6_SIZE, IPV6_SOURCE } from '../../formats/ipv6';
import { hash, hashMore, load16, loadMac } from '../../memory/bytes';

/**
 * Hashes the source IP address, or the source MAC of a frame that is not plain IP. The frame must have an
 * Ethernet header, and need not be parsed.
 */
export function senderHash(frame: usize, length: u32): u64 {
  const type = load16(frame + ETHERNET_TYPE);
  const ip = frame + ETHERNET_SIZE;
  if (type == TYPE_IPV4 && length >= ETHERNET_SIZE + IPV4_SIZE) return hash(load<u32>(ip, IPV4_SOURCE));
  if (type == TYPE_IPV6 && length >= ETHERNET_SIZE + IPV6_SIZE)
    return hashMore(hash(load<u64>(ip, IPV6_SOURCE)), load<u64>(ip, IPV6_SOURCE + 8));
  return hash(loadMac(frame + ETHERNET_SOURCE));
}
