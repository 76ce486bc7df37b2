/**
 * Asks a network whether a machine has taken its gateway address (tables/gateway-holder.ts). Containers do
 * not ask again while their connections work, so the router asks for them.
 *
 * The request has the addresses of a container, so that the reply returns to this host through any VXLAN
 * endpoint. It is counted and rate-limited as a frame of that container.
 */
import { writeArpRequest } from '../formats/arp';
import { writeSolicitation } from '../formats/ndp';
import { count, drop } from '../memory/count';
import { COUNTER_FROM_TAP } from '../memory/counters';
import { LOCAL_ARENA, outHasRoom } from '../rings/out';
import { arenaCursor, arenaKeep, txHasRoom } from '../rings/transmit';
import { ACTION, resetAction } from '../stages/action';
import { PACKET, parse } from '../stages/parse/packet';
import { decideFlood } from '../stages/switch/flood';
import { gatewayHigh, gatewayLow, gatewayNetwork } from '../tables/gateway';
import { isMapped } from '../tables/neighbour';
import { NO_PEER } from '../tables/peer';
import { execute } from './execute';

/**
 * `port`, `mac` and `ipv4` belong to the container. An IPv6 request does not use `ipv4`. The request is
 * flooded as a frame of its own, so it overwrites the Packet and Action records.
 */
export function probeGateway(gateway: usize, port: u32, mac: u64, ipv4: u32): void {
  if (!txHasRoom(LOCAL_ARENA) || !outHasRoom()) return;
  const high = gatewayHigh(gateway);
  const low = gatewayLow(gateway);
  const frame = arenaCursor(LOCAL_ARENA);
  const length = isMapped(high, low)
    ? writeArpRequest(frame, mac, ipv4, (low >> 32) as u32)
    : writeSolicitation(frame, mac, high, low);
  arenaKeep(LOCAL_ARENA, length);
  count(COUNTER_FROM_TAP, 1);
  parse(PACKET, gatewayNetwork(gateway), port, NO_PEER, frame, length);
  resetAction(ACTION);
  ACTION.reason = decideFlood(PACKET, ACTION, true);
  const reason = execute(PACKET, ACTION);
  if (reason) drop(reason);
}
