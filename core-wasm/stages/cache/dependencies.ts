/**
 * Lists the parts of the tables on which a cached decision depends (tables/flow-cache/tags.ts). The list is
 * derived from the Packet and Action records, so the other stages pay nothing for it. An entry has at most
 * CACHE_LINKS dependencies.
 *
 * Backends are listed only for UDP requests to a silent backend, and by service-entries.ts. Any other
 * connection keeps its backend until its row in the connection tracking table changes. Rules and sets are not
 * listed, because a change that may forbid a packet renews the policies of the ports concerned. A network's
 * tag covers its egress hosts.
 */
import { PROTOCOL_UDP } from '../../formats/udp';
import { loadMac } from '../../memory/bytes';
import { HOST_PORT } from '../../memory/layout';
import { connectionRowTag } from '../../tables/connection';
import { CONNECTION_BALANCED, connectionHas, connectionIsPort } from '../../tables/connection-state';
import { fdbKey } from '../../tables/fdb';
import { SCOPE_EXACT } from '../../tables/flow-cache/layout';
import { indexAdd } from '../../tables/flow-cache/tag-index';
import {
  addressTag,
  backendsTag,
  connectionTag,
  endpointHash,
  fromPeerTag,
  gatewaysTag,
  macTag,
  networkTag,
  portTag,
  subnetsTag,
  toPeerTag,
} from '../../tables/flow-cache/tags';
import { ROUTER_MAC } from '../../tables/gateway';
import { networkIsEncrypted } from '../../tables/network';
import { Action, OUTPUT_PEER, REWRITE_DESTINATION_MAC, hasNat, outgoingTuple } from '../action';
import { hasWaitedLong, serviceOf } from '../nat/failover';
import {
  Packet,
  READ_DIRECT_IN,
  READ_DIRECT_OUT,
  READ_EGRESS,
  READ_HAIRPIN,
  Tuple,
  isFromPeer,
  sourceMac,
} from '../parse/packet';
import { draftRecord, indexDraftMarks } from './draft';

/** Masks for `Tuple.ports`. */
const BOTH_PORTS: u32 = 0xffff_ffff;
const SOURCE_PORT: u32 = 0xffff;

/** True if this host's router handles the frame, or if another host's router sent it. */
function involvesRouter(packet: Packet): bool {
  return loadMac(packet.frame) == ROUTER_MAC || sourceMac(packet) == ROUTER_MAC;
}

/** True for a client's datagram to a virtual IP. */
export function isBalancedUdpRequest(packet: Packet, action: Action): bool {
  if (packet.protocol != PROTOCOL_UDP || !action.connections || action.isReply) return false;
  return connectionHas(action.connection, CONNECTION_BALANCED);
}

export function addDependencies(slot: u32, packet: Packet, action: Action, scope: u32): void {
  const isToPeer = action.output == OUTPUT_PEER;
  const isToHost = !isToPeer && action.target == HOST_PORT;
  indexAdd(slot, isFromPeer(packet) ? fromPeerTag(packet.peer) : portTag(packet.port));
  indexAdd(slot, isToPeer ? toPeerTag(action.target) : portTag(action.target));
  indexAdd(slot, networkTag(packet.network));
  if (!isFromPeer(packet)) indexAdd(slot, macTag(fdbKey(packet.network, sourceMac(packet))));
  if (!isToHost) {
    const mac = action.rewrites & REWRITE_DESTINATION_MAC ? action.destinationMac : loadMac(packet.frame);
    indexAdd(slot, networkTag(action.network));
    indexAdd(slot, macTag(fdbKey(action.network, mac)));
  }
  if (involvesRouter(packet)) addRouting(slot, packet, action, isToHost);
  if (packet.reads & READ_HAIRPIN) addHairpin(slot, packet, action, isToHost);
  if (isBalancedUdpRequest(packet, action) && hasWaitedLong(action.connection))
    indexAdd(slot, backendsTag(serviceOf(packet.network, action.connection)));
  // A connection without a row depends on that absence: a new row may start NAT or a return path.
  if (scope == SCOPE_EXACT) {
    indexAdd(slot, tupleTag(packet.tuple, BOTH_PORTS));
    if (hasNat(action)) indexAdd(slot, tupleTag(action.tuple, BOTH_PORTS));
    if (packet.reads & READ_DIRECT_OUT) indexAdd(slot, tupleTag(packet.tuple, ~SOURCE_PORT));
    if (packet.reads & READ_DIRECT_IN) indexAdd(slot, tupleTag(packet.tuple, SOURCE_PORT));
  } else {
    indexDraftMarks(slot);
  }
  const record = draftRecord();
  addPortRow(slot, record.connection);
  addPortRow(slot, record.senderConnection);
  addPortRow(slot, record.receiverConnection);
}

function addPortRow(slot: u32, row: usize): void {
  if (row && connectionIsPort(row)) indexAdd(slot, connectionRowTag(row));
}

function addRouting(slot: u32, packet: Packet, action: Action, isToHost: bool): void {
  indexAdd(slot, gatewaysTag());
  if (isFromPeer(packet)) return;
  const network = packet.network;
  indexAdd(slot, addressTag(network, packet.tuple.destinationHigh, packet.tuple.destinationLow));
  if (packet.reads & READ_EGRESS) {
    // A network has outbound access only while the host link exists.
    indexAdd(slot, portTag(HOST_PORT));
  } else if (!isToHost) {
    const next = outgoingTuple(packet, action);
    indexAdd(slot, addressTag(action.network, next.destinationHigh, next.destinationLow));
  } else if (networkIsEncrypted(network)) {
    indexAdd(slot, subnetsTag());
  }
}

/** The decision for a hairpin flow has also read the client's port, and the row that has led to it. */
function addHairpin(slot: u32, packet: Packet, action: Action, isReply: bool): void {
  indexAdd(slot, portTag(action.client));
  if (isReply) indexAdd(slot, macTag(fdbKey(packet.network, action.clientMac)));
  else indexAdd(slot, addressTag(action.network, packet.tuple.sourceHigh, packet.tuple.sourceLow));
}

/** The tag of the exact rows for the tuple, or with only one port, of its port rows. */
function tupleTag(tuple: Tuple, portMask: u32): u32 {
  const ports = tuple.ports & portMask;
  return connectionTag(
    tuple.protocol,
    endpointHash(tuple.sourceHigh, tuple.sourceLow, ports & 0xffff),
    endpointHash(tuple.destinationHigh, tuple.destinationLow, ports >> 16),
  );
}
