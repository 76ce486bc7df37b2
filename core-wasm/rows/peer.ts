/** Commands that add and remove peers and set their relays. Removal also deletes FDB entries, flood list entries and sessions. */
import { A, B, C, D, FLAGS, IP } from './record';
import { fdbDropDestination } from '../tables/fdb';
import { floodDelete } from '../tables/flood';
import { NETWORK_MAX } from '../memory/layout';
import {
  LARGEST_PAYLOAD,
  PEER_FDB_ROWS,
  PEER_IP,
  PEER_LEARN,
  peerAt,
  peerExists,
  peerForget,
  peerIsRelayed,
  peerLearns,
  peerMaxPayload,
  peerPut,
  peerRelayPut,
} from '../tables/peer';
import { sessionsDropPeer } from '../tables/session';
import { TO_RELAY } from '../formats/relay';
import { equal } from '../memory/bytes';
import { invalidatePeer } from '../tables/flow-cache-tags';

export const OP_PEER_PUT: u32 = 5;
export const OP_PEER_DEL: u32 = 6;
export const OP_PEER_RELAY: u32 = 20;

export function applyPeer(op: u32, at: usize): bool {
  const peer = load<u32>(at, A);
  const b = load<u32>(at, B);
  const c = load<u32>(at, C);
  if (op == OP_PEER_PUT) return putPeer(peer, at + IP, b, c, load<u16>(at, FLAGS));
  if (op == OP_PEER_RELAY) return putRelay(peer, b, c, load<u32>(at, D));
  return op == OP_PEER_DEL && dropPeer(peer);
}

function putPeer(peer: u32, ip: usize, port: u32, maxPayload: u32, flags: u32): bool {
  const isSame =
    peerExists(peer) &&
    equal(peerAt(peer) + PEER_IP, ip, 16) &&
    peerMaxPayload(peer) == min(maxPayload, LARGEST_PAYLOAD) &&
    peerLearns(peer) == ((flags & PEER_LEARN) != 0);
  if (!isSame && peerExists(peer)) invalidatePeer(peer);
  if (!peerPut(peer, ip, port, maxPayload, flags)) return false;
  // Another peer may still have the new address.
  if (!isSame) invalidatePeer(peer);
  return true;
}

function putRelay(peer: u32, next: u32, id: u32, networks: u32): bool {
  if (!peerRelayPut(peer, next, id, networks, TO_RELAY)) return false;
  if (peerIsRelayed(peer)) invalidatePeer(peer);
  return true;
}

function dropPeer(peer: u32): bool {
  if (!peerExists(peer)) return true;
  invalidatePeer(peer);
  fdbDropDestination(0, peer, load<u32>(peerAt(peer), PEER_FDB_ROWS));
  for (let network: u32 = 0; network < NETWORK_MAX; network++) floodDelete(network, peer);
  sessionsDropPeer(peer);
  peerForget(peer);
  return true;
}
