/**
 * Who asks for the MAC of a service's address, by ARP or neighbour discovery, hears the router's, on networks without a gateway too.
 * Nobody else may say that he has it.
 */
import { ARP_TARGET_IP, isArpForIpv4, isArpRequest, writeArpReply } from '../formats/arp';
import { COUNTER_ANSWERED } from '../memory/counters';
import { ETHERNET_SIZE, TYPE_ARP, TYPE_IPV6 } from '../formats/ethernet';
import { etherType, l3, l4, protocol } from './classify';
import { IPV6_SIZE, IPV6_SOURCE, NEXT_ICMPV6 } from '../formats/ipv6';
import { isServiceAddress } from '../tables/service';
import { isSolicitation, isUnspecified, ndpTarget, writeAdvertisement } from '../formats/ndp';
import { MAPPED_HIGH, mappedLow } from '../tables/neighbour';
import { outHasRoom, outPut } from '../rings/out';
import { ROUTER_MAC } from '../tables/gateway';
import { findStated, statedHigh, statedLow } from './stated';

/** The classified frame of a port states such an address for its sender. */
export function claimsService(network: u32, frame: usize, length: u32): bool {
  return findStated(frame, length) && isServiceAddress(network, statedHigh, statedLow);
}

/** Answers the classified frame of a port, in place. False: it is something else. */
export function answerForService(network: u32, port: u32, frame: usize, length: u32): bool {
  if (l3 != ETHERNET_SIZE || !outHasRoom()) return false;
  const size = etherType == TYPE_ARP ? answerArp(network, frame) : answerSolicitation(network, frame, length);
  return size != 0 && outPut(port, frame, size, 1, 1, COUNTER_ANSWERED) != 0;
}

/** Length of the answer that has taken the frame's place, or 0. */
function answerArp(network: u32, frame: usize): u32 {
  const arp = frame + ETHERNET_SIZE;
  if (!isArpForIpv4(arp) || !isArpRequest(arp)) return 0;
  return isServiceAddress(network, MAPPED_HIGH, mappedLow(arp + ARP_TARGET_IP))
    ? writeArpReply(frame, ROUTER_MAC)
    : 0;
}

function answerSolicitation(network: u32, frame: usize, length: u32): u32 {
  if (etherType != TYPE_IPV6 || protocol != NEXT_ICMPV6 || l4 != ETHERNET_SIZE + IPV6_SIZE) return 0;
  const ip = frame + ETHERNET_SIZE;
  if (!isSolicitation(ip, frame + l4, length - l4) || isUnspecified(ip + IPV6_SOURCE)) return 0;
  const target = ndpTarget(frame + l4);
  return isServiceAddress(network, load<u64>(target), load<u64>(target, 8))
    ? writeAdvertisement(frame, ROUTER_MAC, true)
    : 0;
}
