/** The last step of what the router passes on: to the hop that next-hop.ts found last. */
import { deliver } from './deliver';
import { ETHERNET_SOURCE } from '../formats/ethernet';
import { hopMac, hopPlace, isHopLocal } from './next-hop';
import { loadMac, storeMac } from '../memory/bytes';
import { portIsBalanced } from '../tables/balanced';
import { REASON_TOO_BIG } from '../memory/reason';
import { restore } from './restore';
import { ROUTER_MAC } from '../tables/gateway';
import { toPeer } from './to-peer';

/** `isRouted`: from the router's MAC. Returns are as in pipeline/forward.ts. */
export function passOn(next: u32, port: u32, frame: usize, length: u32, isRouted: bool): u32 {
  const sender = loadMac(frame + ETHERNET_SOURCE);
  storeMac(frame, hopMac);
  if (isRouted) storeMac(frame + ETHERNET_SOURCE, ROUTER_MAC);
  if (isHopLocal) {
    const refusal = portIsBalanced(hopPlace) ? restore(next, false, frame, length) : 0;
    return refusal ? refusal : deliver(hopPlace, frame, length, 1);
  }
  const reason = toPeer(next, port, hopPlace, frame, length);
  if (reason == REASON_TOO_BIG) {
    // The answer, if there is one, has taken the frame's place.
    storeMac(frame, sender);
    storeMac(frame + ETHERNET_SOURCE, ROUTER_MAC);
  }
  return reason;
}
