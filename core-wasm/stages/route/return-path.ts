/**
 * Return paths: when a connection to a local container entered through another host, the container's
 * responses go back through that ingress host. All fragments of a packet take the path of the first one.
 */
import { HOST_NETWORK, HOST_PORT } from '../../memory/layout';
import { REASON_FLOW_RATE, REASON_NONE, REASON_PORTS_IN_USE } from '../../memory/reason';
import { balancedByBackend } from '../../tables/balanced';
import { portIsBalanced } from '../../tables/clients';
import {
  connectionFind,
  connectionForget,
  connectionHostHigh,
  connectionHostIs,
  connectionHostLow,
  connectionIsBusy,
  connectionIsSame,
  connectionMarkServer,
  connectionMayBegin,
  connectionRestart,
  connectionSetHost,
  connectionTouch,
  connectionsExist,
} from '../../tables/connection';
import { connectionAdd } from '../../tables/connection-eviction';
import {
  CONNECTION_ANSWERED,
  CONNECTION_CLIENT_DONE,
  CONNECTION_CONTAINER_DONE,
} from '../../tables/connection-state';
import { fragmentNext, fragmentPut } from '../../tables/fragment';
import { egressNetworkOf, gatewayIs, gatewayOf, routedNetworkOf } from '../../tables/gateway';
import { isHairpinRow } from '../../tables/hairpin';
import { NO_NETWORK, networkVni } from '../../tables/network';
import { NO_PEER, PEER_IP, peerAt, peerOf } from '../../tables/peer';
import { Action, OUTPUT_PEER, OUTPUT_PORT, addConnection, outgoingTuple, setOutput } from '../action';
import {
  fragmentHash,
  isIcmpError,
  keyByDestination,
  keyBySource,
  opensConnection,
  parseForTracking,
  parseQuote,
  segmentState,
} from '../parse/tuple';
import { Packet, READ_TRACKING } from '../parse/packet';

/**
 * Records the ingress host of a peer's frame from the router's MAC. Returns the reason to drop the frame, or
 * REASON_NONE.
 */
export function recordReturnPath(packet: Packet, action: Action): u32 {
  packet.reads |= READ_TRACKING;
  if (!parseForTracking(packet) || !packet.transport || isIcmpError(packet)) return REASON_NONE;
  const isOpening = opensConnection(packet);
  if (isOpening && isBalancedHere(packet)) return REASON_PORTS_IN_USE;
  keyByDestination(packet.network, packet.tuple);
  const host = peerAt(packet.peer) + PEER_IP;
  const row = connectionFind();
  if (row) {
    if (isHairpinRow(row)) return REASON_NONE;
    if (isOpening && connectionIsBusy(row) && !connectionHostIs(row, host)) return REASON_PORTS_IN_USE;
    connectionSetHost(row, host);
    if (isOpening) connectionRestart(row);
    connectionTouch(row, segmentState(packet, CONNECTION_CLIENT_DONE));
    addConnection(action, row, false);
    return REASON_NONE;
  }
  if (isFromRoutedContainer(packet)) return REASON_NONE;
  const added = connectionMayBegin() ? connectionAdd(load<u64>(host), load<u64>(host, 8)) : 0;
  if (!added) return REASON_FLOW_RATE;
  connectionMarkServer(added);
  addConnection(action, added, false);
  return REASON_NONE;
}

/**
 * Responses to a container are routed by its address and need no return path. The gateway address belongs to
 * all hosts.
 */
function isFromRoutedContainer(packet: Packet): bool {
  const high = packet.tuple.sourceHigh;
  const low = packet.tuple.sourceLow;
  const gateway = gatewayOf(packet.network, packet.isIpv6);
  return isRoutableSubnet(high, low) && !(gateway != 0 && gatewayIs(gateway, high, low));
}

/** True if the address is in a network that is routed or has outbound access on this host. */
export function isRoutableSubnet(high: u64, low: u64): bool {
  return routedNetworkOf(high, low) != NO_NETWORK || egressNetworkOf(high, low) != NO_NETWORK;
}

/**
 * True if the packet's 5-tuple is in use by a connection that entered through this host's link and was
 * load-balanced here.
 */
function isBalancedHere(packet: Packet): bool {
  if (!portIsBalanced(HOST_PORT)) return false;
  keyBySource(HOST_NETWORK, packet.tuple);
  const row = balancedByBackend(true, networkVni(packet.network));
  return row != 0 && connectionIsBusy(row);
}

/**
 * Returns true, and sets the output to the ingress host, if a container's packet belongs to a connection that
 * entered through another host. The target is NO_PEER if that host has left.
 */
export function followReturnPath(packet: Packet, action: Action): bool {
  packet.reads |= READ_TRACKING;
  if (!connectionsExist() || !parseForTracking(packet)) return false;
  action.network = packet.network;
  if (!packet.isFragment) return packet.transport != 0 && findIngressHost(packet, action);
  const key = fragmentHash(packet, packet.tuple, packet.network);
  if (!packet.transport) {
    setOutput(action, OUTPUT_PEER, fragmentNext(key) - 1);
    return action.target != NO_PEER;
  }
  const isFound = findIngressHost(packet, action);
  fragmentPut(key, isFound ? action.target + 1 : 0);
  return isFound;
}

function findIngressHost(packet: Packet, action: Action): bool {
  if (!isIcmpError(packet)) keyBySource(packet.network, packet.tuple);
  else if (parseQuote(packet)) keyByDestination(packet.network, packet.quote);
  else return false;
  const row = connectionFind();
  if (!row) return false;
  // The container reuses the ports for a connection of its own.
  if (opensConnection(packet)) {
    connectionForget(row);
    return false;
  }
  setOutput(action, OUTPUT_PEER, peerOf(connectionHostHigh(row), connectionHostLow(row)));
  connectionTouch(row, CONNECTION_ANSWERED | segmentState(packet, CONNECTION_CONTAINER_DONE));
  addConnection(action, row, true);
  return connectionIsSame(row);
}

/**
 * Call for a packet from this host's kernel. If it goes to a local container, its responses must no longer go
 * to another ingress host.
 */
export function clearReturnPath(packet: Packet, action: Action): void {
  packet.reads |= READ_TRACKING;
  if (action.output != OUTPUT_PORT || !connectionsExist()) return;
  if (!parseForTracking(packet) || !packet.transport || isIcmpError(packet)) return;
  keyByDestination(action.network, outgoingTuple(packet, action));
  const row = connectionFind();
  if (row && !isHairpinRow(row)) connectionForget(row);
}
