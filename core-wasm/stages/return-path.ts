/**
 * Return paths: what a container answers to somebody who came in by another host's link goes back by that host.
 *
 * All fragments of a packet go the way of the first.
 */
import {
  endOfFlow,
  findFlow,
  hasNoTransport,
  isError,
  isFirstOfFlow,
  isFragment,
  packetHash,
  seekFlow,
  seekQuotedFlow,
} from './flow-key';
import {
  FLOW_ANSWERED,
  FLOW_CLIENT_DONE,
  FLOW_CONTAINER_DONE,
  flowAdd,
  flowFind,
  flowForget,
  flowHostHigh,
  flowHostLow,
  flowIsBusy,
  flowHostIs,
  flowIsSame,
  flowMayBegin,
  flowSetHost,
  flowRestart,
  flowTouch,
  flowsExist,
} from '../tables/flow';
import { fragmentNext, fragmentPut } from '../tables/fragment';
import { egressNetwork, findNetworks, routedNetwork } from '../tables/gateway';
import { balancedByBackend, portIsBalanced } from '../tables/balanced';
import { HOST_NETWORK, HOST_PORT } from '../memory/layout';
import { NO_NETWORK, networkVni } from '../tables/network';
import { isIpv6, sourceHigh, sourceLow } from './packet';
import { NO_PEER, PEER_IP, peerAt, peerOf } from '../tables/peer';
import { REASON_FLOW_RATE, REASON_NONE, REASON_PORTS_IN_USE } from '../memory/reason';

/** A peer's classified frame from the router's MAC to a container here. REASON_NONE, or why it goes no further. */
export function noteReturnPath(network: u32, peer: u32, frame: usize, length: u32): u32 {
  if (!findFlow(frame, length) || hasNoTransport() || isError(frame)) return REASON_NONE;
  const isFirst = isFirstOfFlow(frame, length);
  if (isFirst && isBalancedHere(network, frame, length)) return REASON_PORTS_IN_USE;
  seekFlow(network, frame, length, true);
  const host = peerAt(peer) + PEER_IP;
  const row = flowFind();
  if (row) {
    if (isFirst && flowIsBusy(row) && !flowHostIs(row, host)) return REASON_PORTS_IN_USE;
    flowSetHost(row, host);
    if (isFirst) flowRestart(row);
    flowTouch(row, endOfFlow(frame, length, FLOW_CLIENT_DONE));
    return REASON_NONE;
  }
  // From another network: its containers are found by their addresses.
  if (isFromNetwork()) return REASON_NONE;
  return flowMayBegin() && flowAdd(host) ? REASON_NONE : REASON_FLOW_RATE;
}

function isFromNetwork(): bool {
  findNetworks(isIpv6, sourceHigh, sourceLow);
  return egressNetwork != NO_NETWORK || routedNetwork != NO_NETWORK;
}

/** The client has the same ports at both ends by this host's own link. */
function isBalancedHere(network: u32, frame: usize, length: u32): bool {
  if (!portIsBalanced(HOST_PORT)) return false;
  seekFlow(HOST_NETWORK, frame, length, false);
  const row = balancedByBackend(true, networkVni(network));
  return row != 0 && flowIsBusy(row);
}

/** Of the last `hasReturnPath`: the host's peer, or NO_PEER if it is gone. */
export let returnPeer: u32 = NO_PEER;

/** A container's classified frame to somebody outside answers what came in by another host. */
export function hasReturnPath(network: u32, frame: usize, length: u32): bool {
  if (!flowsExist() || !findFlow(frame, length)) return false;
  if (!isFragment) return !hasNoTransport() && findReturnPeer(network, frame, length);
  const packet = packetHash(network, frame);
  if (hasNoTransport()) {
    returnPeer = fragmentNext(packet) - 1;
    return returnPeer != NO_PEER;
  }
  const isFound = findReturnPeer(network, frame, length);
  fragmentPut(packet, isFound ? returnPeer + 1 : 0);
  return isFound;
}

function findReturnPeer(network: u32, frame: usize, length: u32): bool {
  if (isFirstOfFlow(frame, length)) {
    forget(network, frame, length, false);
    return false;
  }
  if (!isError(frame)) seekFlow(network, frame, length, false);
  else if (!seekQuotedFlow(network, frame, length, true)) return false;
  const row = flowFind();
  if (!row) return false;
  returnPeer = peerOf(flowHostHigh(row), flowHostLow(row));
  flowTouch(row, FLOW_ANSWERED | endOfFlow(frame, length, FLOW_CONTAINER_DONE));
  return flowIsSame(row);
}

/** This host's kernel sends the classified frame to a container here: answers are for it, whoever had the connection before. */
export function takeReturnPath(network: u32, frame: usize, length: u32): void {
  if (!flowsExist() || !findFlow(frame, length) || hasNoTransport() || isError(frame)) return;
  forget(network, frame, length, true);
}

function forget(network: u32, frame: usize, length: u32, isToContainer: bool): void {
  seekFlow(network, frame, length, isToContainer);
  const row = flowFind();
  if (row) flowForget(row);
}
