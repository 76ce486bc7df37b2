/** Commands that add and remove peers and set their relays. Removal also deletes FDB entries, flood list entries and sessions. */
import { A, B, C, D, FLAGS, IP } from './record';
import { fdbDropDestination } from '../tables/fdb';
import { floodDelete } from '../tables/flood';
import { NETWORK_MAX } from '../memory/layout';
import { PEER_FDB_ROWS, peerAt, peerExists, peerForget, peerPut, peerRelayPut } from '../tables/peer';
import { sessionsDropPeer } from '../tables/session';
import { TO_RELAY } from '../formats/relay';

export const OP_PEER_PUT: u32 = 5;
export const OP_PEER_DEL: u32 = 6;
export const OP_PEER_RELAY: u32 = 20;

export function applyPeer(op: u32, at: usize): bool {
  const peer = load<u32>(at, A);
  const b = load<u32>(at, B);
  const c = load<u32>(at, C);
  if (op == OP_PEER_PUT) return peerPut(peer, at + IP, b, c, load<u16>(at, FLAGS));
  if (op == OP_PEER_RELAY) return peerRelayPut(peer, b, c, load<u32>(at, D), TO_RELAY);
  return op == OP_PEER_DEL && dropPeer(peer);
}

function dropPeer(peer: u32): bool {
  if (!peerExists(peer)) return true;
  fdbDropDestination(0, peer, load<u32>(peerAt(peer), PEER_FDB_ROWS));
  for (let network: u32 = 0; network < NETWORK_MAX; network++) floodDelete(network, peer);
  sessionsDropPeer(peer);
  peerForget(peer);
  return true;
}
