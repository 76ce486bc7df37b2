/**
 * Asks a whole network whether a machine has a gateway address whose owner is not chosen yet. A router that
 * sends nothing by itself is found only in this way, because the core answers the requests of containers.
 *
 * The ARP request is a probe, which claims no address (RFC 5227). It is counted and rate-limited as a frame
 * of the host link.
 */
import { writeArpRequest } from '../formats/arp';
import { writeSolicitation } from '../formats/ndp';
import { count, drop } from '../memory/count';
import { COUNTER_FROM_TAP } from '../memory/counters';
import { HOST_PORT } from '../memory/layout';
import { LOCAL_ARENA, outHasRoom } from '../rings/out';
import { arenaCursor, arenaKeep, txHasRoom } from '../rings/transmit';
import { ACTION, resetAction } from '../stages/action';
import { PACKET, parse } from '../stages/parse/packet';
import { decideFlood } from '../stages/switch/flood';
import { ROUTER_MAC } from '../tables/gateway';
import { isMapped } from '../tables/neighbour';
import { NO_PEER } from '../tables/peer';
import { execute } from './execute';

/** The request is flooded as a frame of its own, so it overwrites the Packet and Action records. */
export function probeGateway(network: u32, high: u64, low: u64): void {
  if (!txHasRoom(LOCAL_ARENA) || !outHasRoom()) return;
  const frame = arenaCursor(LOCAL_ARENA);
  const length = isMapped(high, low)
    ? writeArpRequest(frame, ROUTER_MAC, 0, (low >> 32) as u32)
    : writeSolicitation(frame, ROUTER_MAC, high, low);
  arenaKeep(LOCAL_ARENA, length);
  count(COUNTER_FROM_TAP, 1);
  parse(PACKET, network, HOST_PORT, NO_PEER, frame, length);
  resetAction(ACTION);
  ACTION.reason = decideFlood(PACKET, ACTION, true);
  const reason = execute(PACKET, ACTION);
  if (reason) drop(reason);
}
