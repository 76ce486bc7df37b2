/**
 * Tells control what a bound port was refused (guard-bound.ts).
 *
 * Each statement of a foreign address is told, as far as the port's rate of learning goes: the address may be allowed. Of the
 * rest one frame a second for each reason. Probes are not told: who asks whether an address is free loses nothing.
 */
import { takeToken } from '../memory/bucket';
import { loadMac } from '../memory/bytes';
import { etherType, l3 } from './classify';
import { CONFIG_LEARN_PPS, config } from '../memory/config';
import { ETHERNET_SOURCE, TYPE_ARP, TYPE_IPV4, TYPE_IPV6 } from '../formats/ethernet';
import { EVENT_REFUSED, emit } from '../rings/event';
import { IPV4_SOURCE } from '../formats/ipv4';
import { IPV6_SOURCE } from '../formats/ipv6';
import { STATE_REFUSED_IP } from '../memory/layout';
import { isUnspecified } from '../formats/ndp';
import { MAPPED_HIGH, mappedLow } from '../tables/neighbour';
import { PORT_LEARN_BUCKET, portAt, portMayReport } from '../tables/port';
import { REASON_GUARD_DHCP, REASON_GUARD_IP, REASON_GUARD_MAC } from '../memory/reason';
import { findStated, isAnnounced, statedHigh, statedLow } from './stated';

/** What the refused frame does with the address. */
const USED: u32 = 0;
const STATED: u32 = 1;
const ANNOUNCED: u32 = 2;

/** The classified frame was refused for that reason. */
export function tellRefused(network: u32, port: u32, frame: usize, length: u32, reason: u32): void {
  if (reason < REASON_GUARD_MAC || reason > REASON_GUARD_DHCP) return;
  let claim = USED;
  if (reason == REASON_GUARD_IP && findStated(frame, length)) {
    if (!takeToken(portAt(port) + PORT_LEARN_BUCKET, config(CONFIG_LEARN_PPS))) return;
    claim = isAnnounced ? ANNOUNCED : STATED;
    note(statedHigh, statedLow);
  } else {
    if (isProbe(frame) || !portMayReport(port, reason - REASON_GUARD_MAC)) return;
    noteSource(frame);
  }
  emit(EVENT_REFUSED, network, port, reason, claim, loadMac(frame + ETHERNET_SOURCE), STATE_REFUSED_IP);
}

function isProbe(frame: usize): bool {
  return etherType == TYPE_ARP || (etherType == TYPE_IPV6 && isUnspecified(frame + l3 + IPV6_SOURCE));
}

function noteSource(frame: usize): void {
  const ip = frame + l3;
  if (etherType == TYPE_IPV4) note(MAPPED_HIGH, mappedLow(ip + IPV4_SOURCE));
  else if (etherType == TYPE_IPV6) note(load<u64>(ip, IPV6_SOURCE), load<u64>(ip, IPV6_SOURCE + 8));
  else note(0, 0);
}

function note(high: u64, low: u64): void {
  store<u64>(STATE_REFUSED_IP, high);
  store<u64>(STATE_REFUSED_IP, low, 8);
}
