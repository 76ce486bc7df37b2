/** Turns a frame into the step with which it arrives at the host. */
import { viewOf } from '../../../proto/bytes.ts';
import { concat, ip } from '../../model/bytes.ts';
import { readVnet, vnet } from '../../model/frame.ts';
import { vxlan } from '../../model/harness.ts';
import { ENCRYPTED, vniOf } from '../../model/fast-path/topology.ts';
import type { Place } from '../../model/fast-path/topology.ts';
import type { SeedStep } from '../script.ts';
import { RELAYED_PEER, SENDERS } from './host.ts';
import { FROM_RELAY } from './secrecy.ts';
import { PUNT_HEADER_BYTES, TAPS, encryptedBy, relayHeader } from './steps.ts';
import type { Kind } from './steps.ts';

export type Steps = SeedStep<Kind>[];

export function arrival(place: Place, frame: Uint8Array, header = vnet()): SeedStep<Kind> {
  if ('port' in place) return ['frame', TAPS.findIndex((tap) => tap === place.port), concat(header, frame)];

  const { peer, network } = place;
  const datagram = vxlan(vniOf(network), frame);
  if (network === ENCRYPTED) return ['encrypted', ...encryptedBy(peer, datagram)];
  if (peer !== RELAYED_PEER) return ['datagram', peer, datagram];
  return ['datagram', 0, concat(relayHeader(datagram[0]! | FROM_RELAY, peer), datagram.subarray(4))];
}

/** A peer's frame at the fast path's port. */
export function punted(peer: number, vni: number, frame: Uint8Array, header = vnet()): SeedStep<Kind> {
  const puntHeader = new Uint8Array(PUNT_HEADER_BYTES);
  puntHeader.set(ip(SENDERS[peer]!.replace(/:\d+$/, '')));
  viewOf(puntHeader).setUint32(16, vni, true);

  const offload = readVnet(header);
  const shifted = vnet({ ...offload, csumStart: offload.csumStart + PUNT_HEADER_BYTES });
  return ['frame', TAPS.indexOf('punt'), concat(shifted, puntHeader, frame)];
}
