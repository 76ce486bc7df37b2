/**
 * What the sender of a packet hears that is too large for its path and must stay whole: ICMP "fragmentation needed" (RFC 1191
 * §4), ICMPv6 "packet too big" (RFC 4443 §3.2). Made here, from the packet itself and in its place; nothing of the underlay's
 * ICMP is ever listened to.
 *
 * It comes from the packet's destination: an address that the sender's routes lead to through this very interface, so that
 * no reverse path filter refuses it, gateway or not. No port is told more often than its bucket allows. IPv6 packets of up to
 * 1,280 bytes are dropped without an answer, because hosts ignore a smaller MTU. The answer is smaller than what it answers.
 */
import { takeToken } from '../memory/bucket';
import { count } from '../memory/count';
import { l3 } from './classify';
import { CONFIG_TOO_BIG_PPS, config } from '../memory/config';
import { COUNTER_ANSWERED, COUNTER_TOO_BIG_TOLD } from '../memory/counters';
import { swapMacs } from '../formats/ethernet';
import { TOO_BIG, quotable, writeError } from './icmp-error';
import { ipv4IsAtomic } from '../formats/ipv4';
import { MIN_MTU_IPV6 } from '../formats/ipv6';
import { gsoType } from './offload';
import { outHasRoom, outPut } from '../rings/out';
import { destinationHigh, destinationLow, isIpv6, readPacket } from './packet';
import { PORT_TOO_BIG_BUCKET, portAt } from '../tables/port';
import { GSO_NONE } from '../formats/vnet';

const LEAST_MTU_IPV4: u32 = 68;

/** Answers the classified and checked frame, if that is right; it is overwritten then. Frames of `room` bytes would do. */
export function tellTooBig(port: u32, frame: usize, length: u32, room: u32): void {
  const mtu = room < l3 ? 0 : room - l3;
  if (!readPacket(frame) || !mayTell(frame, length, mtu)) return;
  const quote = quotable(frame, length);
  if (!quote || !outHasRoom() || !takeToken(portAt(port) + PORT_TOO_BIG_BUCKET, config(CONFIG_TOO_BIG_PPS)))
    return;
  swapMacs(frame);
  const said = isIpv6 ? max(mtu, MIN_MTU_IPV6) : min(mtu, 0xffff);
  const size = writeError(frame + l3, quote, destinationHigh, destinationLow, TOO_BIG, said);
  if (outPut(port, frame, l3 + size, 1, 0, COUNTER_ANSWERED)) count(COUNTER_TOO_BIG_TOLD, 1);
}

function mayTell(frame: usize, length: u32, mtu: u32): bool {
  if (isIpv6) return length - l3 > MIN_MTU_IPV6;
  // Without DF it would have been fragmented, had it been sound.
  return mtu >= LEAST_MTU_IPV4 && (gsoType != GSO_NONE || ipv4IsAtomic(frame + l3));
}
