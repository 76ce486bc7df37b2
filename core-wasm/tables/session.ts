/**
 * The session table: the state of the encrypted sessions with other hosts. The keys are not stored here. The
 * cipher finds them by the session's position in this table.
 *
 *   u32 local index @16 · u32 remote index, big-endian @20 · u32 peer @24 · u32 flags @28 · u64 datagrams
 *   sent @32 · u64 highest counter received @40 · u32 limit @48 · u32[SESSION_VNIS] VNIs @64
 *
 * A datagram identifies its session by the receiver's index. Each peer has one session for sending. During
 * rekeying, this host also receives on the peer's previous or next session.
 *
 * A session with a worker carries only the VNIs that the worker was granted. The limit is 0 for all VNIs, or
 * else 1 + their number. It belongs to the session, because hosts that announce one address share a peer. The
 * VNIs are staged, and then applied by one command, so no frame meets half a list.
 */
import { hash } from '../memory/bytes';
import {
  SESSION_BASE,
  SESSION_HASH_BASE,
  SESSION_HASH_SLOTS,
  SESSION_MAX,
  SESSION_SIZE,
  SESSION_VNIS,
  STATE_SESSIONS,
  STATE_STAGED_VNIS,
  WINDOW_BASE,
  WINDOW_BITS,
} from '../memory/layout';
import { PEER_SESSION, peerAt, peerExists } from './peer';

export const NO_SESSION: u32 = 0xffffffff;

const INDEX: usize = 16;
const REMOTE: usize = 20;
const PEER: usize = 24;
const FLAGS: usize = 28;
export const SESSION_SENT: u32 = 32;
export const SESSION_HIGHEST: u32 = 40;
const LIMIT: usize = 48;
const VNIS: usize = 64;

const USED: u32 = 1;
/** At least one datagram has been received on the session. */
const RECEIVED: u32 = 2;

/**
 * Limit of datagrams per session, far below counter wrap-around and the limits of GCM. Rekeying happens long
 * before.
 */
const SENT_MAX: u64 = 1 << 36;

function sessionAt(session: u32): usize {
  return SESSION_BASE + session * SESSION_SIZE;
}

export function sessionExists(session: u32): bool {
  return session < SESSION_MAX && (load<u32>(sessionAt(session), FLAGS) & USED) != 0;
}

export function sessionCount(): u32 {
  return load<u32>(STATE_SESSIONS);
}

export function sessionPeer(session: u32): u32 {
  return load<u32>(sessionAt(session), PEER);
}

export function sessionIsLimited(session: u32): bool {
  return load<u32>(sessionAt(session), LIMIT) != 0;
}

/** Call only for a limited session. */
export function sessionCarries(session: u32, vni: u32): bool {
  const at = sessionAt(session);
  for (let i: u32 = 0; i + 1 < load<u32>(at, LIMIT); i++)
    if (load<u32>(at + (i << 2), VNIS) == vni) return true;
  return false;
}

export function sessionStageVni(position: u32, vni: u32): bool {
  if (position >= SESSION_VNIS) return false;
  store<u32>(STATE_STAGED_VNIS + (position << 2), vni);
  return true;
}

/** Applies the first `limit` - 1 staged VNIs. Returns false if an argument is invalid. */
export function sessionSetLimit(session: u32, limit: u32): bool {
  if (!sessionExists(session) || limit > SESSION_VNIS + 1) return false;
  store<u32>(sessionAt(session), limit, LIMIT);
  memory.copy(sessionAt(session) + VNIS, STATE_STAGED_VNIS, SESSION_VNIS << 2);
  return true;
}

export function remoteIndex(session: u32): u32 {
  return load<u32>(sessionAt(session), REMOTE);
}

/** The counter (nonce) of the next datagram that the session will send. */
export function nextCounter(session: u32): u64 {
  return load<u64>(sessionAt(session), SESSION_SENT);
}

/** Reserves counters for `datagrams` datagrams. Returns false if the session has used up its counters. */
export function takeCounters(session: u32, datagrams: u32): bool {
  const at = sessionAt(session);
  const sent = load<u64>(at, SESSION_SENT) + (datagrams as u64);
  if (sent > SENT_MAX) return false;
  store<u64>(at, sent, SESSION_SENT);
  return true;
}

export function mayReceive(session: u32, counter: u64): bool {
  return isFresh(session, load<u64>(sessionAt(session), SESSION_HIGHEST), counter);
}

/** True if so many later datagrams have been received that the window no longer covers the counter. */
export function isBelowWindow(session: u32, counter: u64): bool {
  return isTooOld(load<u64>(sessionAt(session), SESSION_HIGHEST), counter);
}

function isTooOld(highest: u64, counter: u64): bool {
  return counter < highest && highest - counter >= WINDOW;
}

/**
 * Records the counter of a decrypted datagram in the replay window. Returns false if the datagram is a
 * replay.
 */
export function acceptCounter(session: u32, counter: u64): bool {
  const at = sessionAt(session);
  const highest = load<u64>(at, SESSION_HIGHEST);
  if (!isFresh(session, highest, counter)) return false;
  store<u64>(at, enterCounter(session, highest, counter), SESSION_HIGHEST);
  return true;
}

/**
 * Marks the session as having received a datagram. Returns true only on the first call.
 *
 * If the peer has no session for sending, it gets this one at once. The main thread's command would come
 * too late for the container's answer, and a lost ARP request is repeated only after a second.
 */
export function markFirstReceived(session: u32): bool {
  const at = sessionAt(session);
  const flags = load<u32>(at, FLAGS);
  if (flags & RECEIVED) return false;
  store<u32>(at, flags | RECEIVED, FLAGS);
  if (load<u32>(peerAt(sessionPeer(session)), PEER_SESSION) == 0) sessionUse(session);
  return true;
}

function slotAt(slot: u32): usize {
  return SESSION_HASH_BASE + ((slot & (SESSION_HASH_SLOTS - 1)) << 2);
}

function homeOf(index: u32): u32 {
  return (hash(index) >> 50) as u32;
}

/** Returns the session with this local index, or NO_SESSION. */
export function findSession(index: u32): u32 {
  let slot = homeOf(index);
  let found = load<u32>(slotAt(slot));
  while (found) {
    if (load<u32>(sessionAt(found - 1), INDEX) == index) return found - 1;
    found = load<u32>(slotAt(++slot));
  }
  return NO_SESSION;
}

function enter(session: u32): void {
  let slot = homeOf(load<u32>(sessionAt(session), INDEX));
  while (load<u32>(slotAt(slot))) slot++;
  store<u32>(slotAt(slot), session + 1);
}

/**
 * Adds a session, which can receive at once. Returns false if the slot or index is in use, or if an argument
 * is invalid.
 */
export function sessionPut(session: u32, index: u32, remote: u32, peer: u32, limit: u32): bool {
  if (session >= SESSION_MAX || sessionExists(session) || !peerExists(peer)) return false;
  if (findSession(index) != NO_SESSION || limit > SESSION_VNIS + 1) return false;
  const at = sessionAt(session);
  memory.fill(at, 0, SESSION_SIZE);
  clearWindow(session);
  store<u32>(at, index, INDEX);
  store<u32>(at, bswap<u32>(remote), REMOTE);
  store<u32>(at, peer, PEER);
  store<u32>(at, USED, FLAGS);
  store<u32>(STATE_SESSIONS, sessionCount() + 1);
  enter(session);
  return sessionSetLimit(session, limit);
}

/** Makes this the session that is used for sending to its peer. */
export function sessionUse(session: u32): bool {
  if (!sessionExists(session)) return false;
  store<u32>(peerAt(sessionPeer(session)), session + 1, PEER_SESSION);
  return true;
}

export function sessionForget(session: u32): void {
  if (!sessionExists(session)) return;
  const peer = peerAt(sessionPeer(session));
  if (load<u32>(peer, PEER_SESSION) == session + 1) store<u32>(peer, 0, PEER_SESSION);
  memory.fill(sessionAt(session), 0, SESSION_SIZE);
  store<u32>(STATE_SESSIONS, sessionCount() - 1);
  memory.fill(SESSION_HASH_BASE, 0, SESSION_HASH_SLOTS << 2);
  for (let other: u32 = 0; other < SESSION_MAX; other++) if (sessionExists(other)) enter(other);
}

export function sessionsDropPeer(peer: u32): void {
  if (sessionCount() == 0) return;
  for (let session: u32 = 0; session < SESSION_MAX; session++) {
    if (sessionExists(session) && sessionPeer(session) == peer) sessionForget(session);
  }
}

// Anti-replay windows: record which packet counters each session has received (RFC 6479).
//
// A window is a ring of 64-bit words with one bit per counter. When the highest counter advances, the words
// that it passes are cleared. The usable window is therefore one word smaller than the ring: 16,320 counters.
// A counter is recorded only after the authentication tag of its datagram has been verified.

const WORDS: u64 = (WINDOW_BITS >> 6) as u64;
/** A counter that is at least this far below the highest one is treated as a replay. */
const WINDOW: u64 = (WINDOW_BITS - 64) as u64;

function wordAt(session: u32, counter: u64): usize {
  const word = ((counter >> 6) & (WORDS - 1)) as u32;
  return WINDOW_BASE + session * (WINDOW_BITS >> 3) + (word << 3);
}

/**
 * True if the counter has not been received yet and is not too old. `highest` is the highest counter received
 * so far.
 */
function isFresh(session: u32, highest: u64, counter: u64): bool {
  if (counter > highest) return true;
  if (inline.always(isTooOld(highest, counter))) return false;
  return (load<u64>(wordAt(session, counter)) & ((1 as u64) << (counter & 63))) == 0;
}

/** Marks a fresh counter as received. Returns the new highest counter. */
function enterCounter(session: u32, highest: u64, counter: u64): u64 {
  if (counter > highest) {
    let passed = (counter >> 6) - (highest >> 6);
    if (passed > WORDS) passed = WORDS;
    for (let i: u64 = 0; i < passed; i++) store<u64>(wordAt(session, counter - (i << 6)), 0);
    highest = counter;
  }
  const at = wordAt(session, counter);
  store<u64>(at, load<u64>(at) | ((1 as u64) << (counter & 63)));
  return highest;
}

function clearWindow(session: u32): void {
  memory.fill(WINDOW_BASE + session * (WINDOW_BITS >> 3), 0, WINDOW_BITS >> 3);
}
