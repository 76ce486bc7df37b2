/**
 * Where a frame goes, whichever side it came from: to a port, to a peer, or to all whom a flood may concern.
 *
 * The frame is classified, its source address learnt, and offload.ts knows what is left to do to it. `from` is the port that
 * it came from, or `fromPeer` of the peer. What depends on that is decided here:
 *
 *   split horizon   what came from a peer never goes to one
 *   rate limits     for what ports flood
 *   reflection      a port gets its own frames back if it asks for that, a peer never
 *   MSS             of a connection that a peer opens; towards peers it is to-peer.ts that sees to it
 *   super-frames    a port's may have to be cut for another; a peer's segments are joined again
 *
 * One frame, one verdict: REASON_NONE once a message or out record carries it, or the reason for which the frame is dropped.
 */
import { count } from '../memory/count';
import { takeToken } from '../memory/bucket';
import { isGroup, loadMac } from '../memory/bytes';
import { balancedFlowsExist } from '../tables/flow';
import { bindingOf } from '../tables/binding';
import { clampMss, isTcpSyn } from '../stages/clamp';
import { coalesce, flushGroup } from '../stages/coalesce';
import { CONFIG_BROADCAST_PPS, CONFIG_REFLECT_UNKNOWN, CONFIG_UNKNOWN_PPS, config } from '../memory/config';
import { COUNTER_COPIES_LOST, COUNTER_UNKNOWN_UNICAST } from '../memory/counters';
import { deliver, deliverWhole } from '../stages/deliver';
import { FDB_LOCAL, entryDestination, entryHas, fdbFindCached, fdbKey } from '../tables/fdb';
import { filterFlood, isConcerned, isQuestion } from '../stages/flood-filter';
import { NO_MORE, floodNext, floodPeers } from '../tables/flood';
import { networkIsEncrypted } from '../tables/network';
import { csumStart } from '../stages/offload';
import {
  PORT_HAIRPIN,
  PORT_REFLECT,
  PORT_STORM_BUCKET,
  PORT_UNKNOWN_BUCKET,
  firstPort,
  nextPort,
  portAt,
  portHas,
  portSet,
} from '../tables/port';
import {
  REASON_NONE,
  REASON_NO_DESTINATION,
  REASON_SAME_PORT,
  REASON_SPLIT_HORIZON,
  REASON_STORM_LIMIT,
  REASON_TX_FULL,
  REASON_UNKNOWN_RATE,
} from '../memory/reason';
import { portIsBalanced } from '../tables/balanced';
import { restore } from '../stages/restore';
import { roomTo } from '../stages/room';
import { copyToPeer, prepareCopies, toPeer } from '../stages/to-peer';

/** No port has so high an index. */
const PEER_BIT: u32 = 1 << 31;

export function fromPeer(peer: u32): u32 {
  return peer | PEER_BIT;
}

function isFromPeer(from: u32): bool {
  return (from & PEER_BIT) != 0;
}

export function forward(network: u32, from: u32, frame: usize, length: u32): u32 {
  if (isGroup(frame)) return flood(network, from, frame, length);
  const entry = fdbFindCached(fdbKey(network, loadMac(frame)));
  if (!entry) {
    const refusal = balancedFlowsExist() ? restore(network, false, frame, length) : REASON_NONE;
    if (refusal) return refusal;
    if (isFromPeer(from)) clampFromPeer(network, from, frame, length);
    return flood(network, from, frame, length);
  }
  const destination = entryDestination(entry);
  const isLocal = entryHas(entry, FDB_LOCAL);
  if (isLocal && portIsBalanced(destination)) {
    const refusal = restore(network, false, frame, length);
    if (refusal) return refusal;
  }
  if (!isFromPeer(from)) {
    if (!isLocal) return toPeer(network, from, destination, frame, length);
    if (destination == from) {
      if (!portHas(from, PORT_REFLECT)) return REASON_SAME_PORT;
      portSet(from, PORT_HAIRPIN);
    }
    return deliver(destination, frame, length, 1);
  }
  if (!isLocal) return REASON_SPLIT_HORIZON;
  // Here and not in a function of its own: the call costs 3 % of joining.
  if (csumStart == 0) {
    if (!coalesce(destination, frame, length)) clampFromPeer(network, from, frame, length);
    return REASON_NONE;
  }
  clampFromPeer(network, from, frame, length);
  flushGroup();
  return deliverWhole(destination, frame, length, 1);
}

/** Tells the endpoint here, when a peer's frame opens a connection, what the way back takes. */
function clampFromPeer(network: u32, from: u32, frame: usize, length: u32): void {
  if (isTcpSyn(frame, length)) clampMss(frame, length, roomTo(from & ~PEER_BIT, networkIsEncrypted(network)));
}

/** Of the frame that is being flooded: copies that went and did not, and why. */
let copies: u32 = 0;
let lost: u32 = 0;
let failure: u32 = REASON_NONE;

function tally(reason: u32): void {
  if (reason) {
    failure = reason;
    lost++;
  } else {
    copies++;
  }
}

/** To every peer of the network and every other port that it may concern; the first copy carries the verdict. */
function flood(network: u32, from: u32, frame: usize, length: u32): u32 {
  filterFlood(frame, length);
  const refusal = isFromPeer(from) ? REASON_NONE : limitFlood(from, frame);
  if (refusal) return refusal;
  copies = 0;
  lost = 0;
  failure = REASON_NO_DESTINATION;
  if (!isFromPeer(from) && floodPeers(network)) {
    if (!prepareCopies(network, frame, length)) return REASON_TX_FULL;
    for (let peer = floodNext(network, 0); peer != NO_MORE; peer = floodNext(network, peer + 1)) {
      tally(copyToPeer(network, peer, frame, length, copies ? 0 : 1));
    }
  }
  flushGroup(); // or joining would write over this frame
  for (let next = firstPort(network); next; next = nextPort(next - 1)) {
    const port = next - 1;
    if ((port == from && !isReflected(port, frame)) || !isConcerned(port)) continue;
    const verdict: u32 = copies ? 0 : 1;
    tally(
      isFromPeer(from) ? deliverWhole(port, frame, length, verdict) : deliver(port, frame, length, verdict),
    );
  }
  if (!copies) return failure;
  count(COUNTER_COPIES_LOST, lost);
  return REASON_NONE;
}

/**
 * REASON_NONE, or why the port may not flood this frame now. What the tables answered has not come here, so it costs no token.
 * One container that asks for addresses which nobody has is as limited as if it sent to them: every host hears each question.
 */
function limitFlood(port: u32, frame: usize): u32 {
  if (isGroup(frame) && !(isQuestion() && bindingOf(port))) {
    return takeToken(portAt(port) + PORT_STORM_BUCKET, config(CONFIG_BROADCAST_PPS))
      ? REASON_NONE
      : REASON_STORM_LIMIT;
  }
  if (!isGroup(frame)) count(COUNTER_UNKNOWN_UNICAST, 1);
  return takeToken(portAt(port) + PORT_UNKNOWN_BUCKET, config(CONFIG_UNKNOWN_PPS))
    ? REASON_NONE
    : REASON_UNKNOWN_RATE;
}

function isReflected(port: u32, frame: usize): bool {
  return portHas(port, PORT_REFLECT) && (isGroup(frame) || config(CONFIG_REFLECT_UNKNOWN) != 0);
}
