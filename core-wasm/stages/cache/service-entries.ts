/**
 * Turns a handshake with a virtual IP into the entries with which the programs open the client's next TCP
 * connections (tables/kernel-rows/row.ts):
 *
 *   service entry   for the client and one port of the virtual IP. It forwards nothing, and only names the
 *                   client's turn and the number of backends (balance/turns.ts)
 *   choice entry    a port entry with the whole action for the backend at one position
 *   reply entry     the entry of a direct reply from that backend. The kernel row adds the reverse NAT
 *
 * The first connection to each backend therefore passes the core. A change of the backends invalidates the
 * first two kinds, and the core then adopts the connections that have used them.
 */
import { PROTOCOL_TCP } from '../../formats/tcp';
import { BALANCED_SELF, balancedBackendPort } from '../../tables/balanced';
import { CLIENT_HAIRPIN_TCP, hairpinKinds } from '../../tables/clients';
import { CONNECTION_HOST } from '../../tables/connection';
import { connectionHas } from '../../tables/connection-state';
import { RECORD_SERVICE, cacheSlot } from '../../tables/flow-cache/flow-cache';
import {
  ACTION_EDITS,
  ACTION_PORTS,
  ACTION_PORT_FLIP,
  ACTION_TARGET,
  ACTION_TURN,
  ACTION_VNI,
  EDIT_SERVICE,
  SCOPE_CHOICE,
  SCOPE_EXACT,
  SCOPE_REQUEST,
} from '../../tables/flow-cache/layout';
import { MARK_DIRECT, markOf } from '../../tables/flow-cache/marks';
import { quotaAllows } from '../../tables/flow-cache/quota';
import { indexAdd } from '../../tables/flow-cache/tag-index';
import { addressTag, backendsTag, networkTag, portTag } from '../../tables/flow-cache/tags';
import { PORT_FLIP } from '../../tables/kernel-rows/layout';
import { marksAreComplete } from '../../tables/mark-scan';
import { networkVni } from '../../tables/network';
import { SERVICE_CONNECTIONS, commonService } from '../../tables/service';
import { Action, REWRITE_NAT } from '../action';
import { positionOf, turnCount, turnSlotOf } from '../balance/turns';
import { flipsPorts } from '../nat/alias';
import { serviceOf } from '../nat/failover';
import { Packet, READ_DIRECT_IN, READ_DIRECT_OUT } from '../parse/packet';
import { isTcpSyn, opensConnection } from '../parse/tuple';
import { DRAFT, draftFlag, draftKey, draftRecord, findDraft, publishDraft } from './draft';
import { draftEntry, pairOf, publishEntry } from './entry';
import { mayHaveChoiceEntry, scopeOf } from './scope';

/** Call for a cacheable frame of a connection that holds kernel rows. */
export function cacheHandshake(packet: Packet, action: Action): void {
  const row = action.connection;
  if (!isTcpSyn(packet) || !marksAreComplete() || connectionHas(row, BALANCED_SELF)) return;

  // These entries serve the connections that have no row in the table.
  action.connections = 0;
  if (action.isReply) cacheReply(packet, action);
  else if (opensConnection(packet)) cacheChoice(packet, action, row);
  action.connections = 1;
}

function cacheReply(packet: Packet, action: Action): void {
  const rewrites = action.rewrites;
  const reads = packet.reads;
  action.rewrites &= ~REWRITE_NAT;
  // The stage for hairpin flows skips a translated frame, but would examine the direct ones of this entry.
  if (hairpinKinds() & CLIENT_HAIRPIN_TCP) packet.reads |= READ_DIRECT_IN | READ_DIRECT_OUT;

  const scope = scopeOf(packet, action);
  if (scope != SCOPE_EXACT && draftEntry(packet, action, scope, 0)) publishEntry(packet, action, scope);

  action.rewrites = rewrites;
  packet.reads = reads;
}

function cacheChoice(packet: Packet, action: Action, row: usize): void {
  // A direct connection with an alias has no service.
  const service = serviceOf(packet.network, row);
  const count = service ? turnCount(packet, service) : 0;
  const position = count ? positionOf(service, row) : -1;
  if (position < 0 || !mayHaveChoiceEntry(packet, action)) return;
  if (!draftEntry(packet, action, SCOPE_CHOICE, position)) return;

  const backendPort = balancedBackendPort(row);
  store<u16>(DRAFT + ACTION_PORTS, 0);
  if (flipsPorts(packet.port, backendPort)) store<u16>(DRAFT + ACTION_PORT_FLIP, PORT_FLIP as u16);
  draftRecord().openings = commonService(service) + SERVICE_CONNECTIONS;
  draftRecord().mark = markOf(MARK_DIRECT, PROTOCOL_TCP, row, row + CONNECTION_HOST, backendPort);

  const entry = publishEntry(packet, action, SCOPE_CHOICE);
  if (!entry) return;

  indexAdd(cacheSlot(entry), backendsTag(service));
  cacheService(packet, service, count);
}

function cacheService(packet: Packet, service: usize, count: u32): void {
  const tuple = packet.tuple;
  const pair = pairOf(tuple);
  draftKey(packet, 0, SCOPE_REQUEST);
  if (findDraft() || !quotaAllows(packet.port, pair)) return;

  store<u8>(DRAFT + ACTION_EDITS, EDIT_SERVICE as u8);
  store<u32>(DRAFT + ACTION_TARGET, count);
  store<u32>(DRAFT + ACTION_TURN, turnSlotOf(packet, service));
  store<u32>(DRAFT + ACTION_VNI, networkVni(packet.network));
  draftFlag(RECORD_SERVICE);
  draftRecord().owner = packet.port as u16;
  draftRecord().pair = pair as u16;

  const entry = publishDraft();
  if (!entry) return;

  const slot = cacheSlot(entry);
  indexAdd(slot, portTag(packet.port));
  indexAdd(slot, networkTag(packet.network));
  indexAdd(slot, addressTag(packet.network, tuple.destinationHigh, tuple.destinationLow));
  indexAdd(slot, backendsTag(service));
}
