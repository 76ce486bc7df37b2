/**
 * Flows: connections to containers here that came in by another host's link, and that host. Beside them those to services
 * (balanced.ts).
 *
 *   u8[16] address of the container @0 · u8[16] address of its client @16, both IPv4 mapped · u32 ports, as in packets of the
 *   container @32 · u32 VNI, protocol << 24 @36 · u8[16] underlay address of the host @40 · u32 last seen @56 · u32 state @60
 *
 * The table outlives the process: all workers, and the next run, map the same file over it. So rows hold no index, the times are
 * seconds since boot, the secret of the hash lies in the header, and a row is claimed before it is written.
 *
 * Rows are grouped in sets of eight. A container uses an eighth of the sets. In a full set, the container with the most rows loses its
 * oldest one.
 *
 * An established TCP flow that has been idle for too long is expired: its row may be reused, but is still found until then, so that
 * a late packet can be answered with a reset.
 */
import { count } from '../memory/count';
import { takeToken } from '../memory/bucket';
import { wide } from '../memory/bytes';
import { nowSeconds } from '../memory/config';
import { COUNTER_FLOWS, COUNTER_FLOWS_EVICTED } from '../memory/counters';
import {
  FLOW_BASE,
  FLOW_BUCKETS,
  FLOW_BUCKET_BASE,
  FLOW_HEADER_SIZE,
  FLOW_SETS,
  FLOW_SET_SIZE,
  STATE_BOOT_SECONDS,
  STATE_FLOW_KEY,
  STATE_SEED_A,
  STATE_SEED_B,
} from '../memory/layout';
import { PROTOCOL_TCP } from '../formats/tcp';
import { PROTOCOL_UDP } from '../formats/udp';

/** Of this file's format: one of another version is not taken over. */
export const FLOW_VERSION: u32 = 2;
/**
 * In the header: two u64 secrets, of which the second is odd, and the u32 seconds in which a return path, a balanced flow and a
 * balanced UDP flow were last seen.
 */
export const FLOW_SECRETS: u32 = 48;
export const FLOW_LAST_SEEN: u32 = 64;
const LAST_SEEN: usize = FLOW_BASE + FLOW_LAST_SEEN;
const LAST_BALANCED: usize = LAST_SEEN + 4;
const LAST_BALANCED_UDP: usize = LAST_SEEN + 8;
/** The same for UDP by a hash of the client's port, u32[256]. */
const LAST_UDP_OF_PORT: usize = FLOW_BASE + 1024;

export const FLOW_ROW_SIZE: usize = 64;
const ROW_SIZE: usize = FLOW_ROW_SIZE;
export const FLOW_KIND: usize = 36;
const KIND: usize = FLOW_KIND;
const HOST: usize = 40;
const SEEN: usize = 56;
export const FLOW_STATE: usize = 60;
const STATE: usize = FLOW_STATE;

const USED: u32 = 1;
const CLAIMED: u32 = 2;
/** The container has sent something. */
export const FLOW_ANSWERED: u32 = 4;
/** Of TCP: who will send no more. */
export const FLOW_CLIENT_DONE: u32 = 8;
export const FLOW_CONTAINER_DONE: u32 = 16;
/** To a service. The other half of the state is a port then. */
export const FLOW_BALANCED: u32 = 32;
/** The side that is done has sent a reset. Bits 6 to 10 and 13 to 15 are defined in balanced.ts. */
export const FLOW_RESET: u32 = 2048;
/** The row is not a flow but a link to a balanced flow: a copy of its row, with that row's index in place of the service. */
const LINK: u32 = 4096;
const LINK_INDEX: usize = 16;
const ROWS: usize = FLOW_BASE + FLOW_HEADER_SIZE;
const ROW_COUNT: u32 = (FLOW_SETS * FLOW_SET_SIZE) / (ROW_SIZE as u32);
const CLOSED: u32 = FLOW_CLIENT_DONE | FLOW_CONTAINER_DONE;

/** Seconds without a packet after which a flow is over. Keepalives of TCP come every two hours. */
const CLAIM_LIFE: i32 = 1;
const UNANSWERED_LIFE: i32 = 30;
/** RFC 4787, REQ-5. */
const UNANSWERED_UDP_LIFE: i32 = 120;
const CLOSED_LIFE: i32 = 60;
const DATAGRAM_LIFE: i32 = 180;
const TCP_LIFE: i32 = 7800;
/** Who wants the ports of a flow that has been silent for longer may have them. */
const BUSY_SECONDS: i32 = 60;

/** New flows of one container in a second. */
const FLOWS_PPS: u32 = 10_000;
const REGION_SHIFT: u64 = 61;
const PLACE_SHIFT: u64 = 51;
const REGION_SETS: u32 = FLOW_SETS / 8;

/** Where no file is mapped, this run's own secrets do. */
export function flowInit(): void {
  const secrets = FLOW_BASE + FLOW_SECRETS;
  if (load<u64>(secrets, 8)) return;
  store<u64>(secrets, load<u64>(STATE_SEED_A));
  store<u64>(secrets, load<u64>(STATE_SEED_B), 8);
}

function now(): u32 {
  return nowSeconds() + load<u32>(STATE_BOOT_SECONDS);
}

/** Signed: the clocks of two workers may differ by a second. */
function age(seen: u32): i32 {
  return (now() - seen) as i32;
}

/** False if the table has never had a return path, so that no lookup is needed. */
export function flowsExist(): bool {
  return load<u32>(LAST_SEEN) != 0;
}

export function balancedFlowsExist(): bool {
  return load<u32>(LAST_BALANCED) != 0;
}

export function balancedUdpExists(): bool {
  return isUdpAlive(load<u32>(LAST_BALANCED_UDP));
}

/** False if no client has a balanced UDP flow from this port, given as in packets. */
export function balancedUdpMayUse(port: u32): bool {
  return isUdpAlive(load<u32>(lastUdpOf(port)));
}

function isUdpAlive(seen: u32): bool {
  return seen != 0 && age(seen) <= DATAGRAM_LIFE;
}

function lastUdpOf(port: u32): usize {
  return LAST_UDP_OF_PORT + ((port ^ (port >> 8)) & 0xff) * 4;
}

/** Makes this the flow that is looked for. Addresses are given as halves of their 16 bytes. */
export function flowKey(
  vni: u32,
  protocol: u32,
  ports: u32,
  containerHigh: u64,
  containerLow: u64,
  clientHigh: u64,
  clientLow: u64,
): void {
  store<u64>(STATE_FLOW_KEY, containerHigh);
  store<u64>(STATE_FLOW_KEY, containerLow, 8);
  store<u64>(STATE_FLOW_KEY, clientHigh, 16);
  store<u64>(STATE_FLOW_KEY, clientLow, 24);
  store<u32>(STATE_FLOW_KEY, ports, 32);
  store<u32>(STATE_FLOW_KEY, vni | (protocol << 24), KIND);
}

function mix(h: u64, more: u64): u64 {
  const secrets = FLOW_BASE + FLOW_SECRETS;
  h = (rotl<u64>(h, 23) ^ more ^ load<u64>(secrets)) * load<u64>(secrets, 8);
  return (h ^ (h >> 32)) * wide(0x9e3779b9, 0x7f4a7c15);
}

/** Of the container alone, or whoever else has the flow of `flowKey` in his account. */
function containerHash(): u64 {
  const vni = load<u32>(STATE_FLOW_KEY, KIND) & 0xffffff;
  return mix(mix(vni, load<u64>(STATE_FLOW_KEY)), load<u64>(STATE_FLOW_KEY, 8));
}

function setOf(container: u64): usize {
  const client = mix(mix(container, load<u64>(STATE_FLOW_KEY, 16)), load<u64>(STATE_FLOW_KEY, 24));
  const place = (mix(client, load<u64>(STATE_FLOW_KEY, 32)) >> PLACE_SHIFT) as u32;
  const region = (container >> REGION_SHIFT) as u32;
  return FLOW_BASE + FLOW_HEADER_SIZE + (region * REGION_SETS + place) * FLOW_SET_SIZE;
}

/** The first of two adjacent sets, chosen by the container of `flowKey` and its own port alone. */
export function flowPairOfPort(): usize {
  const container = containerHash();
  return pairOf(container, mix(container, load<u16>(STATE_FLOW_KEY, 32)));
}

/** The same, chosen also by the address and port of the other end. */
export function flowPairOfEnds(high: u64, low: u64, port: u32): usize {
  const container = containerHash();
  const ports = (load<u16>(STATE_FLOW_KEY, 32) as u32) | (port << 16);
  return pairOf(container, mix(mix(mix(container, high), low), ports));
}

function pairOf(container: u64, hash: u64): usize {
  const place = (hash >> PLACE_SHIFT) as u32;
  const region = (container >> REGION_SHIFT) as u32;
  return ROWS + (region * REGION_SETS + (place & ~1)) * FLOW_SET_SIZE;
}

function matchesKey(row: usize): bool {
  return (
    load<u64>(row, 32) == load<u64>(STATE_FLOW_KEY, 32) &&
    load<u64>(row, 24) == load<u64>(STATE_FLOW_KEY, 24) &&
    load<u64>(row, 8) == load<u64>(STATE_FLOW_KEY, 8) &&
    load<u64>(row, 16) == load<u64>(STATE_FLOW_KEY, 16) &&
    load<u64>(row) == load<u64>(STATE_FLOW_KEY) &&
    (load<u32>(row, STATE) & (USED | FLOW_BALANCED)) == USED
  );
}

export function flowIsAlive(row: usize): bool {
  const state = load<u32>(row, STATE);
  if (!state) return false;
  const protocol: u32 = load<u8>(row, KIND + 3);
  let life = protocol == PROTOCOL_TCP ? TCP_LIFE : DATAGRAM_LIFE;
  if (state & CLAIMED) life = CLAIM_LIFE;
  else if (isClosed(state)) life = CLOSED_LIFE;
  else if (!(state & FLOW_ANSWERED)) life = protocol == PROTOCOL_UDP ? UNANSWERED_UDP_LIFE : UNANSWERED_LIFE;
  return age(load<u32>(row, SEEN)) <= life;
}

export function flowIsExpired(row: usize): bool {
  if (age(load<u32>(row, SEEN)) <= TCP_LIFE || load<u8>(row, KIND + 3) != PROTOCOL_TCP) return false;
  const state = load<u32>(row, STATE);
  return (state & FLOW_ANSWERED) != 0 && !isClosed(state);
}

/** True if lookups find the row. */
export function flowIsRetained(row: usize): bool {
  const isSeenNow = load<u32>(row, SEEN) == now() && load<u32>(row, STATE) != 0;
  return isSeenNow || flowIsAlive(row) || flowIsExpired(row);
}

/** Packets of one flow mostly follow one another. */
let last: usize = FLOW_BASE + FLOW_HEADER_SIZE;

/** The row of `flowKey`, or 0. */
export function flowFind(): usize {
  if (matchesKey(last) && flowIsRetained(last)) return last;
  const set = setOf(containerHash());
  for (let row = set; row < set + FLOW_SET_SIZE; row += ROW_SIZE) {
    if (!matchesKey(row) || !flowIsRetained(row)) continue;
    last = row;
    return row;
  }
  return 0;
}

/**
 * Notes a packet of the flow, and returns true for the first one in a second. `state` has FLOW_ANSWERED for each packet of the
 * container, and for none of the client.
 */
export function flowTouch(row: usize, state: u32): bool {
  const before = load<u32>(row, STATE);
  if (state & ~before) atomic.or<u32>(row + STATE, state);
  else if (before & ~state & FLOW_RESET) undoReset(row, state);
  const second = now();
  if (load<u32>(row, SEEN) == second) return false;
  store<u32>(row, second, SEEN);
  noteSeen(row, second, before);
  return true;
}

/**
 * A reset was stale or forged if its sender continues to send (RFC 7857 §2.2). Packets of the other side prove nothing, because they
 * may have been in flight.
 */
function undoReset(row: usize, state: u32): void {
  const senderDone = state & FLOW_ANSWERED ? FLOW_CONTAINER_DONE : FLOW_CLIENT_DONE;
  if ((load<u32>(row, STATE) & CLOSED) == senderDone)
    atomic.and<u32>(row + STATE, ~(FLOW_RESET | senderDone) | state);
}

function noteSeen(row: usize, second: u32, state: u32): void {
  const isBalanced = (state & FLOW_BALANCED) != 0;
  store<u32>(isBalanced ? LAST_BALANCED : LAST_SEEN, second);
  if (!isBalanced || load<u8>(row, KIND + 3) != PROTOCOL_UDP) return;
  store<u32>(LAST_BALANCED_UDP, second);
  store<u32>(lastUdpOf(load<u16>(row, 32)), second);
}

/** It is not over, and somebody has spoken lately. */
export function flowIsBusy(row: usize): bool {
  return !flowIsClosed(row) && age(load<u32>(row, SEEN)) <= BUSY_SECONDS;
}

/** Nothing has come in this second. */
export function flowIsIdle(row: usize): bool {
  return load<u32>(row, SEEN) != now();
}

/** The number of multiples of `seconds` that the clock has passed since the flow's last packet. */
export function flowIdlePeriods(row: usize, seconds: u32): u32 {
  return max((now() / seconds - load<u32>(row, SEEN) / seconds) as i32, 0) as u32;
}

export function flowHostHigh(row: usize): u64 {
  return load<u64>(row, HOST);
}

export function flowHostLow(row: usize): u64 {
  return load<u64>(row, HOST + 8);
}

/** `host`: 16 bytes. */
export function flowHostIs(row: usize, host: usize): bool {
  return flowHostLow(row) == load<u64>(host, 8) && flowHostHigh(row) == load<u64>(host);
}

/** The flow comes in by this host. */
export function flowSetHost(row: usize, host: usize): void {
  if (flowHostIs(row, host)) return;
  store<u64>(row, load<u64>(host), HOST);
  store<u64>(row, load<u64>(host, 8), HOST + 8);
}

/** Another worker has not replaced the row since it was found. */
export function flowIsSame(row: usize): bool {
  return matchesKey(row);
}

/** The same addresses and ports have a new connection. */
export function flowRestart(row: usize): void {
  store<u32>(row, USED, STATE);
}

export function flowForget(row: usize): void {
  store<u32>(row, 0, STATE);
}

/** The container of `flowKey` may have another flow now. */
export function flowMayBegin(): bool {
  const bucket = ((containerHash() >> 40) as u32) & (FLOW_BUCKETS - 1);
  return takeToken(FLOW_BUCKET_BASE + bucket * 8, FLOWS_PPS);
}

/** Adds the flow of `flowKey`, which is not there; `host`: 16 bytes. False: other workers are faster. */
export function flowAdd(host: usize): bool {
  const set = setOf(containerHash());
  const row = flowClaim(set, set + FLOW_SET_SIZE, false);
  if (!row) return false;
  flowFill(row, load<u64>(host), load<u64>(host, 8), 0);
  count(COUNTER_FLOWS, 1);
  last = row;
  return true;
}

/** Makes a claimed row that of `flowKey`. */
export function flowFill(row: usize, hostHigh: u64, hostLow: u64, state: u32): void {
  memory.copy(row, STATE_FLOW_KEY, HOST);
  store<u64>(row, hostHigh, HOST);
  store<u64>(row, hostLow, HOST + 8);
  const second = now();
  noteSeen(row, second, state);
  atomic.store<u64>(row + SEEN, (second as u64) | (((USED | state) as u64) << 32));
}

/** Makes a claimed row a link to a balanced flow. */
export function flowLink(link: usize, row: usize): void {
  memory.copy(link, row, SEEN);
  store<u32>(link, ((row - ROWS) / ROW_SIZE) as u32, LINK_INDEX);
  const state = LINK | (load<u32>(row, STATE) & 0xffff0000);
  atomic.store<u64>(link + SEEN, (now() as u64) | ((state as u64) << 32));
}

/** The flow that a row links to. Returns 0 if the row is no link, or if the flow has since got another client or backend. */
export function flowLinked(link: usize): usize {
  const state = load<u32>(link, STATE);
  if (!(state & LINK)) return 0;
  const row = ROWS + ((load<u32>(link, LINK_INDEX) & (ROW_COUNT - 1)) as usize) * ROW_SIZE;
  const isSame =
    (load<u32>(row, STATE) & (0xffff0000 | FLOW_BALANCED)) == ((state & 0xffff0000) | FLOW_BALANCED) &&
    load<u64>(row, 32) == load<u64>(link, 32) &&
    flowHostIs(row, link + HOST) &&
    isSameContainer(row, link);
  return isSame ? row : 0;
}

/** The flow that needs this row: the row itself, or the flow that it links to. Returns 0 if the row is free. */
function userOf(row: usize): usize {
  const flow = load<u32>(row, STATE) & LINK ? flowLinked(row) : row;
  return flow && flowIsRetained(flow) ? flow : 0;
}

function isOpen(flow: usize): bool {
  return flow != 0 && flowIsAlive(flow) && !flowIsClosed(flow);
}

/** True if a row from `set` to `end` can be claimed without ending an open flow. */
export function flowHasRoom(set: usize, end: usize): bool {
  for (let row = set; row < end; row += ROW_SIZE) {
    if (!isOpen(userOf(row))) return true;
  }
  return false;
}

/**
 * A row from `set` to `end` that nobody else writes now, or 0. `protectsOpen`: a connection that stands is only given up where its
 * container has more than twice as many there as that of `flowKey`.
 */
export function flowClaim(set: usize, end: usize, protectsOpen: bool): usize {
  const mark = (now() as u64) | ((CLAIMED as u64) << 32);
  for (let tries = 0; tries < 8; tries++) {
    const row = evictionCandidate(set, end);
    const before = load<u64>(row, SEEN);
    const flow = userOf(row);
    const isEvicted = flow != 0 && flowIsAlive(flow);
    if (protectsOpen && isOpen(flow)) {
      if (rowsOfContainer(set, end, row) <= 2 * rowsOfContainer(set, end, STATE_FLOW_KEY)) return 0;
    }
    if (atomic.cmpxchg<u64>(row + SEEN, before, mark) != before) continue;
    if (isEvicted) count(COUNTER_FLOWS_EVICTED, 1);
    // Without its link, the flow's replies would not be found.
    if (flow && flow != row) flowForget(flow);
    return row;
  }
  return 0;
}

export function flowIsClosed(row: usize): bool {
  return isClosed(load<u32>(row, STATE));
}

function isClosed(state: u32): bool {
  return (state & FLOW_RESET) != 0 || (state & CLOSED) == CLOSED;
}

/**
 * In this order: a free row, the oldest expired flow, a closed flow, and the oldest flow of the container that has the most rows,
 * counting the new one.
 */
function evictionCandidate(set: usize, end: usize): usize {
  let found = set;
  let most: u64 = 0;
  for (let row = set; row < end; row += ROW_SIZE) {
    const flow = userOf(row);
    if (!flow) return row;
    if (load<u32>(row, STATE) & CLAIMED) continue;
    let need = max(age(load<u32>(flow, SEEN)), 0) as u64;
    if (flowIsExpired(flow)) need |= (1 as u64) << 41;
    else need |= ((flowIsClosed(flow) as u64) << 40) | ((rowsOfContainer(set, end, row) as u64) << 32);
    if (need < most) continue;
    most = need;
    found = row;
  }
  return found;
}

function rowsOfContainer(set: usize, end: usize, row: usize): u32 {
  let rows: u32 = isSameContainer(STATE_FLOW_KEY, row) ? 1 : 0;
  for (let other = set; other < end; other += ROW_SIZE) {
    if (isSameContainer(other, row)) rows++;
  }
  return rows;
}

function isSameContainer(a: usize, b: usize): bool {
  const isOneNetwork = ((load<u32>(a, KIND) ^ load<u32>(b, KIND)) & 0xffffff) == 0;
  return isOneNetwork && load<u64>(a) == load<u64>(b) && load<u64>(a, 8) == load<u64>(b, 8);
}
