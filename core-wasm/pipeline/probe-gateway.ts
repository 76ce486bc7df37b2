/**
 * Asks a network whether a machine has taken its gateway address (tables/gateway-holder.ts). Containers do not ask again while their
 * connections work, so the router asks for them.
 *
 * The request has the addresses of a container, so that the reply returns to this host through any VXLAN endpoint. It is counted and
 * rate-limited as a frame of that container.
 */
import { writeArpRequest } from '../formats/arp';
import { writeSolicitation } from '../formats/ndp';
import { count, drop } from '../memory/count';
import { COUNTER_FROM_TAP } from '../memory/counters';
import { outHasRoom } from '../rings/out';
import { arenaCursor, arenaKeep, txHasRoom } from '../rings/transmit';
import { classify } from '../stages/classify';
import { CUT_TABLE } from '../stages/deliver';
import { clearOffload } from '../stages/offload';
import { gatewayHigh, gatewayLow } from '../tables/gateway';
import { isMapped } from '../tables/neighbour';
import { portNetwork } from '../tables/port';
import { forward } from './forward';

/** The row of the gateway that must be asked for, or 0. */
export let probedGateway: usize = 0;
let senderMac: u64 = 0;
let senderLow: u64 = 0;

/** The request has to wait for the end of the current frame, because both use the same scratch state. */
export function scheduleProbe(gateway: usize, mac: u64, sourceLow: u64): void {
  probedGateway = gateway;
  senderMac = mac;
  senderLow = sourceLow;
}

export function sendProbe(port: u32): void {
  const high = gatewayHigh(probedGateway);
  const low = gatewayLow(probedGateway);
  probedGateway = 0;
  if (!txHasRoom(CUT_TABLE) || !outHasRoom()) return;
  const frame = arenaCursor(CUT_TABLE);
  const length = isMapped(high, low)
    ? writeArpRequest(frame, senderMac, (senderLow >> 32) as u32, (low >> 32) as u32)
    : writeSolicitation(frame, senderMac, high, low);
  arenaKeep(CUT_TABLE, length);
  classify(frame, length);
  clearOffload();
  count(COUNTER_FROM_TAP, 1);
  const reason = forward(portNetwork(port), port, frame, length);
  if (reason) drop(reason);
}
