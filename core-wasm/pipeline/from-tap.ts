/**
 * The entry point for frames from local ports: containers and the host link. Each frame passes four stages:
 *
 *   parse     describes the frame and its virtio header in a Packet record
 *   guard     drops malformed and spoofed frames. This host's own kernel is trusted, so the host link skips
 *             this stage
 *   decide    switches, routes or load-balances, and describes the outcome in an Action record
 *   execute   rewrites and sends the frame
 *
 * While the flow cache is on, the decision is also written to the cache before it is executed
 * (stages/cache/).
 *
 * V8 inlines only some WebAssembly calls, and one call costs about 2 % of the time for a small packet. The
 * stages therefore mark some calls on the common paths with `inline.always`. Measure with bench/core.ts
 * before changing them.
 */
import { ETHERNET_SIZE, TAG_SIZE } from '../formats/ethernet';
import { VNET_SIZE } from '../formats/vnet';
import { count, drop } from '../memory/count';
import { COUNTER_FROM_TAP, COUNTER_FROM_TAP_BYTES } from '../memory/counters';
import { HOST_NETWORK, HOST_PORT, PUNT_PORT } from '../memory/layout';
import {
  REASON_BAD_OFFLOAD,
  REASON_NONE,
  REASON_NO_PORT,
  REASON_OVERSIZE,
  REASON_TRUNCATED,
} from '../memory/reason';
import { capture, captureCommit, isCapturing } from '../rings/capture';
import { LOCAL_ARENA, outHasRoom } from '../rings/out';
import { txHasRoom } from '../rings/transmit';
import { ACTION, Action } from '../stages/action';
import { cacheDecision } from '../stages/cache/cache';
import { guardContainer } from '../stages/guard/guard';
import { peersHaveRoom } from '../stages/output/to-peer';
import { parseOffload } from '../stages/parse/offload';
import { PACKET, Packet, parse } from '../stages/parse/packet';
import { isCacheOn } from '../tables/flow-cache/flow-cache';
import { networkExists } from '../tables/network';
import { NO_PEER } from '../tables/peer';
import { portExists, portNetwork } from '../tables/port';
import { decide } from './decide';
import { execute } from './execute';
import { fromPunt } from './from-punt';

const MAX_FRAME: u32 = ETHERNET_SIZE + TAG_SIZE + 65535;

/**
 * Handles one read from a TAP: a virtio header and a frame at `slot`. Returns 1 if the output tables must be
 * flushed before the next call. The punt TAP carries the frames of peers, and has its own entry point.
 */
export function fromTap(port: u32, slot: usize, length: u32): u32 {
  if (port == PUNT_PORT) {
    fromPunt(slot, length);
    return needsFlush();
  }
  count(COUNTER_FROM_TAP, 1);
  if (length > VNET_SIZE) count(COUNTER_FROM_TAP_BYTES, length - VNET_SIZE);
  const isCaptured = isCapturing() && length >= VNET_SIZE + ETHERNET_SIZE && portExists(port);
  const record = isCaptured ? capture(portNetwork(port), false, slot + VNET_SIZE, length - VNET_SIZE) : 0;
  const reason = processFrame(PACKET, ACTION, port, slot, length);
  if (record) captureCommit(record, reason);
  if (reason) drop(reason);
  return inline.always(needsFlush());
}

function needsFlush(): u32 {
  return peersHaveRoom() && txHasRoom(LOCAL_ARENA) && outHasRoom() ? 0 : 1;
}

function processFrame(packet: Packet, action: Action, port: u32, slot: usize, length: u32): u32 {
  if (!portExists(port)) return REASON_NO_PORT;
  const isHostLink = port == HOST_PORT;
  const network = isHostLink ? HOST_NETWORK : portNetwork(port);
  if (!isHostLink && !networkExists(network)) return REASON_NO_PORT;
  if (length < VNET_SIZE + ETHERNET_SIZE) return REASON_TRUNCATED;
  if (length > VNET_SIZE + MAX_FRAME) return REASON_OVERSIZE;

  parse(packet, network, port, NO_PEER, slot + VNET_SIZE, length - VNET_SIZE);
  if (!parseOffload(packet, slot)) return REASON_BAD_OFFLOAD;
  const violation = isHostLink ? REASON_NONE : guardContainer(packet);
  if (violation) return violation;
  inline.always(decide(packet, action));
  if (isCacheOn()) cacheDecision(packet, action);
  return execute(packet, action);
}
