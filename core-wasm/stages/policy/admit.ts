/**
 * Decides whether one port with a policy may send or receive a frame.
 *
 *   a row of the port's generation   admits the packet
 *   any other row                    is judged again, in the direction in which its connection was opened
 *   no row, or a SYN                 the rules decide, and only an admitted packet adds a row
 *   no row, in mid-stream            a port row decides (rows.ts), or else the rules, in the direction
 *                                    that mid-stream.ts guesses
 *
 * A connection that loses its right keeps its row until it times out. Otherwise the server's next packet
 * could pass as the first of an outgoing connection, and let the client in again.
 *
 * A segment in mid-stream that passes as the server's adds no row, so a forged one opens and evicts nothing.
 * The client's answer adds the row.
 *
 * The functions return the reason to drop the frame, or REASON_NONE. `isIncoming` is true if the port
 * receives the frame, and `isInbound` is true if the other end has opened the connection.
 */
import { PROTOCOL_ICMP } from '../../formats/ipv4';
import { NEXT_ICMPV6 } from '../../formats/ipv6';
import { PROTOCOL_TCP, TCP_ACK, TCP_FIN, TCP_RST, TCP_SYN } from '../../formats/tcp';
import { hashMore } from '../../memory/bytes';
import { HOST_PORT } from '../../memory/layout';
import { REASON_NONE, REASON_POLICY_PENDING } from '../../memory/reason';
import { CAUSE_RULE, VERDICT_DENIED, causeOf, reportVerdict } from '../../rings/verdict';
import { OWNER_HOST_LINK, OWNER_LOCAL, OWNER_PEER } from '../../tables/address-set';
import {
  CONNECTION_AWAITS_ANSWER,
  CONNECTION_GUESSED,
  CONNECTION_INBOUND,
  CONNECTION_OPENED,
  CONNECTION_ROUTED,
  policyConnectionFind,
  policyConnectionOutcome,
  policyConnectionPermit,
  policyConnectionPut,
  policyConnectionSetDirect,
  policyConnectionTakeFlag,
} from '../../tables/policy-connection';
import {
  connectionAdvance,
  connectionForget,
  connectionIsClosed,
  connectionIsIdle,
} from '../../tables/connection';
import {
  CONNECTION_ANSWERED,
  CONNECTION_CLIENT_DONE,
  CONNECTION_CONTAINER_DONE,
  CONNECTION_HANDSHAKE,
  CONNECTION_PORT,
  CONNECTION_RESET,
  connectionHas,
  connectionIsPort,
  connectionIsTcp,
} from '../../tables/connection-state';
import { LANE_RECEIVER, LANE_SENDER, fragmentNext, fragmentPut, inLane } from '../../tables/fragment';
import {
  POLICY_EGRESS,
  POLICY_INGRESS,
  POLICY_PENDING,
  policyDrops,
  policyEndpoint,
  policyGeneration,
  policyHas,
} from '../../tables/policy';
import { REPORT_ANSWERED, REPORT_NEW, verdictOf } from '../../tables/verdict-sums';
import { Action, EXTRA_PROVISIONAL } from '../action';
import { Packet, READ_HAIRPIN, isFromPeer } from '../parse/packet';
import {
  SENT_BY_CLIENT,
  SENT_BY_SERVER,
  isReportDue,
  reportActivity,
  reportOpaque,
  reportPeriodically,
} from './activity';
import { KIND_CONNECTION, KIND_ERROR, KIND_LATER_FRAGMENT, KIND_OPAQUE, Subject } from './classify';
import { reportFirstPacket } from './hold';
import { goesToServerPort, seemsFromServer } from './mid-stream';
import { checkRow, dropReason, findPortRow, keyOf, permitFor, reasonFor } from './rows';
import { ORIGIN_UNKNOWN, judge, outcomeIn } from './rules';
import { hairpinState } from './running';

export function admit(packet: Packet, action: Action, subject: Subject, port: u32, isIncoming: bool): u32 {
  const kind = subject.kind;
  if (kind == KIND_OPAQUE) return admitOpaque(port, isIncoming);
  if (kind == KIND_LATER_FRAGMENT) {
    const follows = fragmentNext(fragmentKey(subject, port, isIncoming)) == policyGeneration(port);
    return follows || !policyDrops(port) ? REASON_NONE : dropReason(port, isIncoming);
  }
  const origin = isIncoming ? inline.always(originOf(packet)) : ORIGIN_UNKNOWN;
  let reason = REASON_NONE;
  if (kind == KIND_CONNECTION)
    reason = inline.always(admitToConnection(action, subject, port, isIncoming, origin));
  else if (kind != KIND_ERROR || !quotesConnection(subject, port, isIncoming))
    reason = admitByRules(subject, port, isIncoming, origin);
  if (packet.isFragment)
    fragmentPut(fragmentKey(subject, port, isIncoming), reason ? 0 : policyGeneration(port));
  return reason;
}

function admitOpaque(port: u32, isIncoming: bool): u32 {
  if (policyHas(port, POLICY_INGRESS | POLICY_EGRESS) && !policyHas(port, POLICY_PENDING))
    reportOpaque(port, isIncoming);
  return policyDrops(port) ? dropReason(port, isIncoming) : REASON_NONE;
}

function originOf(packet: Packet): u32 {
  if (isFromPeer(packet)) return OWNER_PEER + packet.peer;
  return packet.port == HOST_PORT && !(packet.reads & READ_HAIRPIN) ? OWNER_HOST_LINK : OWNER_LOCAL;
}

function fragmentKey(subject: Subject, port: u32, isIncoming: bool): u64 {
  return inLane(hashMore(subject.fragment, port), isIncoming ? LANE_RECEIVER : LANE_SENDER);
}

/**
 * The quoted packet travelled in the opposite direction. An error neither keeps its connection alive nor
 * answers it.
 */
function quotesConnection(subject: Subject, port: u32, isIncoming: bool): bool {
  const key = keyOf(port, subject.quote, !isIncoming);
  let row = policyConnectionFind(key, policyEndpoint(port));
  if (!row) row = findPortRow(key, port);
  return row != 0 && !checkRow(row, key, port, ORIGIN_UNKNOWN);
}

/** Errors and TCP segments in mid-stream start nothing, so they are not reported. */
function admitByRules(subject: Subject, port: u32, isIncoming: bool, origin: u32): u32 {
  const key = keyOf(port, subject.tuple, isIncoming);
  const outcome = outcomeIn(judge(key, port, isIncoming, origin));
  if (subject.kind != KIND_ERROR && !isMidStream(subject))
    reportVerdict(key, port, REPORT_NEW, isIncoming, outcome, 0);
  return reasonFor(outcome, port, isIncoming);
}

function isIcmp(subject: Subject): bool {
  return subject.tuple.protocol == PROTOCOL_ICMP || subject.tuple.protocol == NEXT_ICMPV6;
}

function isMidStream(subject: Subject): bool {
  if (subject.isOpening) return false;
  return subject.tuple.protocol == PROTOCOL_TCP || (subject.kind == KIND_CONNECTION && isIcmp(subject));
}

function admitToConnection(action: Action, subject: Subject, port: u32, isIncoming: bool, origin: u32): u32 {
  const key = keyOf(port, subject.tuple, isIncoming);
  const row = inline.always(policyConnectionFind(key, policyEndpoint(port)));
  if (row && inline.always(reopens(subject, row, isIncoming)))
    return admitUnknown(action, subject, key, port, isIncoming, origin, row);
  const reason = row
    ? inline.always(admitByRow(action, subject, row, key, port, isIncoming, origin))
    : REASON_NONE;
  if (row && !reason) return REASON_NONE;
  const portRow: usize = subject.isOpening ? 0 : findPortRow(key, port);
  // Each DNS query is a new connection.
  if (portRow && (connectionIsTcp(portRow) || connectionHas(portRow, CONNECTION_INBOUND) != isIncoming))
    return admitByRow(action, subject, portRow, key, port, isIncoming, origin);
  if (row && !connectionHas(row, CONNECTION_GUESSED)) return reason;
  // The present rules may show that the connection has the other direction.
  if (row) connectionForget(row);
  return admitUnknown(action, subject, key, port, isIncoming, origin, 0);
}

function admitByRow(
  action: Action,
  subject: Subject,
  row: usize,
  key: usize,
  port: u32,
  isIncoming: bool,
  origin: u32,
): u32 {
  const isFromClient = connectionHas(row, CONNECTION_INBOUND) == isIncoming;
  const reason = inline.always(checkRow(row, key, port, isFromClient ? origin : ORIGIN_UNKNOWN));
  return reason ? reason : inline.always(track(action, subject, row, key, port, isIncoming));
}

/** Judges a packet whose connection has no row. `row` is that of an earlier one with the same ends, or 0. */
function admitUnknown(
  action: Action,
  subject: Subject,
  key: usize,
  port: u32,
  isIncoming: bool,
  origin: u32,
  row: usize,
): u32 {
  const flags = subject.tcpFlags;
  if ((flags & (TCP_SYN | TCP_ACK)) == TCP_ACK && seemsFromServer(key, port, isIncoming, origin)) {
    action.extras |= EXTRA_PROVISIONAL;
    return admitFromServer(key, port, !isIncoming, flags);
  }
  let judgement = judge(key, port, isIncoming, origin);
  let outcome = outcomeIn(judgement);
  let state = isIncoming ? CONNECTION_INBOUND : hairpinState(key, port, judgement);
  if (!isMidStream(subject)) {
    state |= CONNECTION_OPENED | CONNECTION_AWAITS_ANSWER;
    if (reportFirstPacket(action, key, port, isIncoming, outcome) && !policyDrops(port))
      return REASON_POLICY_PENDING;
  } else if (!(flags & TCP_SYN)) {
    if (causeOf(outcome) != CAUSE_RULE && !goesToServerPort(key, isIncoming)) state |= CONNECTION_GUESSED;
    if (flags & TCP_ACK && !(flags & TCP_RST)) {
      state |= CONNECTION_AWAITS_ANSWER;
      reportActivity(key, port, isIncoming, outcome, SENT_BY_CLIENT);
    }
  } else if (verdictOf(outcome) != VERDICT_DENIED && !(flags & TCP_RST)) {
    // A SYN-ACK must be allowed in both directions. If it is dropped, the client repeats its SYN.
    state = isIncoming ? 0 : CONNECTION_INBOUND;
    judgement = judge(key, port, !isIncoming, ORIGIN_UNKNOWN);
    outcome = outcomeIn(judgement);
  }
  const reason = reasonFor(outcome, port, (state & CONNECTION_INBOUND) != 0);
  if (reason) return reason;
  // A direct connection may still be open when a hairpin flow tries its ports.
  if (!row || connectionIsClosed(row) || connectionHas(row, CONNECTION_ROUTED)) state |= CONNECTION_ROUTED;
  const needsRow = !isMidStream(subject) || !(isIcmp(subject) || flags & TCP_RST);
  const permit = permitFor(port, judgement);
  row = needsRow ? policyConnectionPut(row, key, policyEndpoint(port), outcome, permit, state) : 0;
  if (row) return track(action, subject, row, key, port, isIncoming);
  // The packet still passes, and only the rules can admit its reply.
  action.extras |= EXTRA_PROVISIONAL;
  return REASON_NONE;
}

/** Judges a segment in mid-stream that seems to be the server's. */
function admitFromServer(key: usize, port: u32, isInbound: bool, flags: u32): u32 {
  const outcome = outcomeIn(judge(key, port, isInbound, ORIGIN_UNKNOWN));
  if (!(flags & TCP_RST)) reportActivity(key, port, isInbound, outcome, SENT_BY_SERVER);
  return reasonFor(outcome, port, isInbound);
}

/**
 * True if the packet starts a new connection with the ends of `row`. A repeated SYN and a client's next echo
 * request do not, unless the row was denied.
 */
function reopens(subject: Subject, row: usize, isIncoming: bool): bool {
  if (!subject.isOpening) return false;
  if (connectionHas(row, CONNECTION_INBOUND) != isIncoming || policyConnectionPermit(row) == 0) return true;
  if (!connectionHas(row, CONNECTION_OPENED)) return true;
  return (
    !isIcmp(subject) && connectionHas(row, CONNECTION_ANSWERED | CONNECTION_RESET | CONNECTION_CLIENT_DONE)
  );
}

/**
 * Records an admitted packet in its row, and returns REASON_NONE. In these rows, CONNECTION_ANSWERED and
 * CONNECTION_CONTAINER_DONE refer to the server, on whichever side it is.
 */
function track(action: Action, subject: Subject, row: usize, key: usize, port: u32, isIncoming: bool): u32 {
  const isInbound = connectionHas(row, CONNECTION_INBOUND);
  const isReply = isInbound != isIncoming;
  const flags = subject.tcpFlags;
  let state = isReply ? CONNECTION_ANSWERED : 0;
  if (flags & TCP_SYN) state |= CONNECTION_HANDSHAKE;
  if (flags & (TCP_FIN | TCP_RST)) state |= isReply ? CONNECTION_CONTAINER_DONE : CONNECTION_CLIENT_DONE;
  if (flags & TCP_RST) state |= CONNECTION_RESET;
  else if (isReply && inline.always(isAnswer(row, flags))) reportAnswer(row, key, port, isInbound);
  else if (
    !isReply &&
    subject.isDirect &&
    (subject.isOpening || connectionHas(row, CONNECTION_ROUTED | CONNECTION_PORT))
  )
    policyConnectionSetDirect(row);
  if (inline.always(connectionIsIdle(row)) && !(flags & TCP_RST) && isReportDue(row))
    reportPeriodically(row, key, port);
  inline.always(connectionAdvance(row, state));
  if (isIncoming) action.receiverConnection = row;
  else action.senderConnection = row;
  return REASON_NONE;
}

function reportAnswer(row: usize, key: usize, port: u32, isInbound: bool): void {
  const outcome = policyConnectionOutcome(row);
  if (connectionHas(row, CONNECTION_OPENED)) reportVerdict(key, port, REPORT_ANSWERED, isInbound, outcome, 0);
  else reportActivity(key, port, isInbound, outcome, SENT_BY_CLIENT | SENT_BY_SERVER);
}

/** True for the first reply of a connection. A port row counts as its reply entry does. */
function isAnswer(row: usize, flags: u32): bool {
  if (!connectionHas(row, CONNECTION_PORT | CONNECTION_AWAITS_ANSWER)) return false;
  if (!connectionIsPort(row)) return policyConnectionTakeFlag(row, CONNECTION_AWAITS_ANSWER);
  return !connectionIsTcp(row) || (flags & TCP_SYN) != 0;
}
