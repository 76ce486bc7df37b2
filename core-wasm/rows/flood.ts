/** Commands that add peers to a network's flood list and remove them. */
import { A, B } from './record';
import { floodDelete, floodPut } from '../tables/flood';
import { NETWORK_MAX } from '../memory/layout';
import { networkExists } from '../tables/network';
import { peerExists } from '../tables/peer';

export const OP_FLOOD_PUT: u32 = 7;
export const OP_FLOOD_DEL: u32 = 8;

const LARGEST_PEER: u32 = 0xffff;

export function applyFlood(op: u32, at: usize): bool {
  const network = load<u32>(at, A);
  const peer = load<u32>(at, B);
  if (op == OP_FLOOD_PUT) {
    if (!networkExists(network) || !peerExists(peer)) return false;
    floodPut(network, peer);
    return true;
  }
  if (op != OP_FLOOD_DEL || network >= NETWORK_MAX || peer > LARGEST_PEER) return false;
  if (peerExists(peer)) floodDelete(network, peer);
  return true;
}
