/**
 * Egress hosts. Each network has an address set (address-set.ts), in which the owner of an outside address
 * tells where the network's connections to that address leave the overlay:
 *
 *   owner         a local container's packet   a peer's packet
 *   OWNER_NONE    to the host link             to the host link, only as a reply
 *   OWNER_LOCAL   to the host link             to the host link, also for a new connection
 *   OWNER_PEER    unchanged to that peer       to the host link, only as a reply
 *   OWNER_ANY     an ICMP error                to the host link, only as a reply
 */
import { mix64 } from '../memory/bytes';
import { OWNER_LOCAL, OWNER_NONE, setIsEmpty, setOwnerOf } from './address-set';
import { bindingAddress } from './binding';
import {
  CONNECTION_REGION_SIZE,
  CONNECTION_ROW_SIZE,
  connectionForget,
  connectionHostHigh,
  connectionHostLow,
  connectionIsInUse,
  connectionKey,
  connectionRegionOfKey,
  connectionsExist,
  isSameContainer,
} from './connection';
import { CONNECTION_BALANCED, connectionHas, connectionIsTcp } from './connection-state';
import { networkVni } from './network';
import { PEER_IP, peerAt } from './peer';

/** The set of the network with index 0. Those of the other networks follow it. */
export const SET_EGRESS: u32 = 1;

export function egressOwner(network: u32, high: u64, low: u64): u32 {
  return setIsEmpty(SET_EGRESS + network) ? OWNER_NONE : setOwnerOf(SET_EGRESS + network, high, low);
}

/** True if connections to an address with this owner must not leave through this host. */
export function leavesElsewhere(owner: u32): bool {
  return owner != OWNER_NONE && owner != OWNER_LOCAL;
}

// These values take the place of the ingress host in a row of connection.ts, like those of hairpin.ts.

/** The connection has entered through this host's link, so its replies bypass the egress host. */
export const WAY_HOST_LINK: u32 = 2;
/** The container has begun this exchange of datagrams, so it follows the current egress host. */
const WAY_OUTBOUND: u32 = 3;

/** WAY_OUTBOUND, with a hash of the exchange's first egress host in the upper half. */
export function outboundWay(peer: u32): u64 {
  const host = peerAt(peer) + PEER_IP;
  return (mix64(mix64(load<u64>(host)) ^ load<u64>(host, 8)) << 32) | WAY_OUTBOUND;
}

export function isHostLinkRow(row: usize): bool {
  return connectionHostLow(row) == WAY_HOST_LINK && connectionHostHigh(row) == 0;
}

export function isOutboundRow(row: usize): bool {
  return (connectionHostLow(row) as u32) == WAY_OUTBOUND && connectionHostHigh(row) == 0;
}

/**
 * Call for a new container. It would otherwise continue the UDP return paths of an earlier container with its
 * address and ports, and so bypass the egress host. A TCP SYN ends such a row by itself.
 */
export function forgetEarlierPaths(network: u32, binding: usize): void {
  if (!binding || setIsEmpty(SET_EGRESS + network) || !connectionsExist()) return;
  for (let place: u32 = 0; bindingAddress(binding, place); place++) {
    const ip = bindingAddress(binding, place);
    const key = connectionKey(networkVni(network), 0, 0, load<u64>(ip), load<u64>(ip, 8), 0, 0);
    const first = connectionRegionOfKey();
    for (let row = first; row < first + CONNECTION_REGION_SIZE; row += CONNECTION_ROW_SIZE) {
      if (!connectionIsInUse(row) || !isSameContainer(row, key)) continue;
      if (!connectionIsTcp(row) && !connectionHas(row, CONNECTION_BALANCED)) connectionForget(row);
    }
  }
}
