/**
 * Notices UDP clients that send to a backend's own address from a socket that also has a flow to this backend through a service.
 *
 * The backend cannot tell the two apart, and neither can the core tell its replies apart. A reply therefore gets the source address
 * to which the client sent its last datagram.
 */
import { balancedByBackend, balancedSetDirect, portIsBalanced } from '../tables/balanced';
import { balancedUdpExists, balancedUdpMayUse } from '../tables/flow';
import { findFlow, hasNoTransport, kind, seekFlow, transport } from './flow-key';
import { HOST_NETWORK, HOST_PORT } from '../memory/layout';
import { networkVni } from '../tables/network';
import { PROTOCOL_UDP } from '../formats/udp';

/** Takes a classified frame from `port` that goes to an address in `network`, and not to a service. */
export function noteDirect(network: u32, port: u32, frame: usize, length: u32): void {
  if (!portIsBalanced(port) || !balancedUdpExists()) return;
  if (!findFlow(frame, length) || kind != PROTOCOL_UDP || hasNoTransport()) return;
  if (!balancedUdpMayUse(load<u16>(frame + transport))) return;
  const isHost = port == HOST_PORT;
  seekFlow(isHost ? HOST_NETWORK : network, frame, length, false);
  const row = balancedByBackend(isHost, networkVni(network));
  if (row) balancedSetDirect(row, true);
}
