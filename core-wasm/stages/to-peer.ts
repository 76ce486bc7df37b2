/**
 * The way of a port's frame to peers: what the path does not take is made smaller, or its sender told; the rest is cut into
 * VXLAN datagrams in an arena, queued for the cipher where the network is sealed, and posted.
 *
 * Returns are as in pipeline/forward.ts; `verdict` is 1 when no other copy of the frame carries it.
 */
import { count } from '../memory/count';
import { clampMss, isTcpSyn } from './clamp';
import { flowHash } from './classify';
import { COUNTER_CUT, COUNTER_SHRUNK } from '../memory/counters';
import { cut, cutBytes, cutCount, cutSize } from './cut';
import { networkIsEncrypted, networkVni } from '../tables/network';
import { gsoType, largestSegment } from './offload';
import { PEER_SESSION, peerAt, peerExists, peerIsRelayed, peerRelayHeader } from '../tables/peer';
import { REASON_NO_PEER, REASON_NO_SESSION, REASON_TOO_BIG, REASON_TX_FULL } from '../memory/reason';
import { roomTo } from './room';
import { ENCRYPTED_HEADER_SIZE, ENCRYPTION_OVERHEAD, encryptHasRoom, encryptRun } from '../rings/encrypted';
import { takeCounters } from '../tables/session';
import { shrink } from './shrink';
import { tellTooBig } from './toobig';
import { arenaCursor, arenaKeep, post, txHasRoom } from '../rings/transmit';
import { GSO_NONE } from '../formats/vnet';
import { vxlanHeader } from '../formats/vxlan';

/** The top three bits of the flow hash choose among the eight tables. */
const TABLE_SHIFT: u64 = 61;

/** The transmit table of the frame that was cut last. */
let table: u32 = 0;
/** In clear, the one payload of a flood: it serves every peer that is reached directly. */
let shared: usize = 0;

/** The table last used can take another frame. */
export function peersHaveRoom(): bool {
  return txHasRoom(table) && encryptHasRoom();
}

/** Unicast: the frame is nobody else's, and may be changed to suit the path. */
export function toPeer(network: u32, port: u32, peer: u32, frame: usize, length: u32): u32 {
  if (!peerExists(peer)) return REASON_NO_PEER;
  const isEncrypted = networkIsEncrypted(network);
  const room = roomTo(peer, isEncrypted);
  if (gsoType == GSO_NONE && isTcpSyn(frame, length)) clampMss(frame, length, room);
  if (largestSegment(length) > room) {
    if (!shrink(frame, length, room)) {
      tellTooBig(port, frame, length, room);
      return REASON_TOO_BIG;
    }
    count(COUNTER_SHRUNK, 1);
  }
  return isEncrypted
    ? sendEncrypted(network, peer, frame, length, 1)
    : sendClear(network, peer, frame, length, 1);
}

/** Before the frame's copies to peers; false: there is no room for them. */
export function prepareCopies(network: u32, frame: usize, length: u32): bool {
  if (networkIsEncrypted(network)) return true;
  if (!cutIntoArena(network, frame, length, 0, 0, 0)) return false;
  shared = arenaCursor(table);
  arenaKeep(table, cutBytes);
  return true;
}

/** One copy of a flood. Sealed, every peer has its own key and so its own payload; so has a relayed one its own mark. */
export function copyToPeer(network: u32, peer: u32, frame: usize, length: u32, verdict: u32): u32 {
  if (networkIsEncrypted(network)) return sendEncrypted(network, peer, frame, length, verdict);
  if (peerIsRelayed(peer)) return sendClear(network, peer, frame, length, verdict);
  return post(table, peer, shared, cutSize, cutCount, cutBytes, verdict);
}

function sendClear(network: u32, peer: u32, frame: usize, length: u32, verdict: u32): u32 {
  if (!cutIntoArena(network, frame, length, peerRelayHeader(peer), 0, 0)) return REASON_TX_FULL;
  const reason = post(table, peer, arenaCursor(table), cutSize, cutCount, cutBytes, verdict);
  if (!reason) arenaKeep(table, cutBytes);
  return reason;
}

/** Never in clear: without a session the frame stays here. */
function sendEncrypted(network: u32, peer: u32, frame: usize, length: u32, verdict: u32): u32 {
  const session = load<u32>(peerAt(peer), PEER_SESSION);
  if (!session) return REASON_NO_SESSION;
  if (largestSegment(length) > roomTo(peer, true)) return REASON_TOO_BIG;
  if (
    !encryptHasRoom() ||
    !cutIntoArena(
      network,
      frame,
      length,
      0,
      ENCRYPTED_HEADER_SIZE,
      ENCRYPTION_OVERHEAD - ENCRYPTED_HEADER_SIZE,
    )
  ) {
    return REASON_TX_FULL;
  }
  if (!takeCounters(session - 1, cutCount)) return REASON_NO_SESSION;
  const start = arenaCursor(table);
  // Headed before it is posted: what is posted can be sent.
  encryptRun(session - 1, start, cutSize, cutCount, cutBytes);
  arenaKeep(table, cutBytes);
  return post(table, peer, start, cutSize, cutCount, cutBytes, verdict);
}

/** Chooses the table by flow, and writes the frame's datagrams at its cursor, not yet kept; `mark`: for their relay. */
function cutIntoArena(network: u32, frame: usize, length: u32, mark: u32, lead: u32, trail: u32): bool {
  table = (flowHash(frame, length) >> TABLE_SHIFT) as u32;
  if (!txHasRoom(table)) return false;
  const header = vxlanHeader(networkVni(network)) | (mark as u64);
  if (!cut(arenaCursor(table), frame, length, header, lead, trail)) return false;
  if (cutCount > 1) count(COUNTER_CUT, 1);
  return true;
}
