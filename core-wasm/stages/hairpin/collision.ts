/**
 * Port collisions. A client may use one source port for a hairpin flow (track.ts) and for a direct connection
 * to the same backend and port. The kernel's conntrack never sees the direct one, so it cannot keep them
 * apart. The older TCP or UDP connection keeps the port, and the core translates the source port of the newer
 * one to an alias. Policy and the backend's host see only the alias, as if the client had chosen it.
 *
 * A TCP connection may have no row, because the kernel has opened it from a cache entry. The backend then
 * reveals the collision: it answers the new SYN with a bare ACK, whether the older connection is open
 * (RFC 5961 §4.2) or in TIME_WAIT. The core adds the alias and passes that ACK to the new socket, and Linux
 * repeats its SYN at once. The socket also sends a reset for the acknowledgement number, so the core changes
 * that number to one that cannot end the older connection.
 *
 * UDP has no such signal. Direct UDP is known from the policy's rows, or else from rows that track.ts adds.
 */
import { PROTOCOL_TCP, TCP_ACK, TCP_FIN } from '../../formats/tcp';
import { PROTOCOL_UDP } from '../../formats/udp';
import { hash } from '../../memory/bytes';
import { STATE_CONNECTION_KEY } from '../../memory/layout';
import {
  connectionFind,
  connectionForget,
  connectionIsClosed,
  connectionMayBegin,
} from '../../tables/connection';
import { connectionHas, connectionIsTcp, connectionProtocol } from '../../tables/connection-state';
import {
  HAIRPIN_SHARED,
  WAY_HAIRPIN,
  hairpinAddAlias,
  hairpinFindAlias,
  hairpinFindDefault,
  hairpinHandOver,
  hairpinKeySetPort,
  hairpinRowPort,
  isHairpinRow,
  originalPort,
  wayOf,
} from '../../tables/hairpin';
import { policyEndpoint, portHasPolicy } from '../../tables/policy';
import { CONNECTION_INBOUND, CONNECTION_ROUTED, policyConnectionFind } from '../../tables/policy-connection';
import {
  Action,
  EXTRA_PROVISIONAL,
  REWRITE_ALIAS,
  REWRITE_NAT,
  REWRITE_QUOTE,
  REWRITE_WRONG_ACK,
} from '../action';
import { NO_PORT, Packet, Tuple } from '../parse/packet';
import { keyByDestination, opensConnection, parseQuote, tcpFlagsOf, tcpPayloadLength } from '../parse/tuple';
import { FIRST_EPHEMERAL_PORT, LAST_EPHEMERAL_PORT } from '../policy/mid-stream';
import { serverPortOf } from '../policy/rules';

const ATTEMPTS_PER_STEP: i32 = 8;

/** True if the request opens a connection whose port another one has. `row` is the key's row, or 0. */
export function collides(packet: Packet, row: usize, way: u32, client: u32): bool {
  const protocol = packet.tuple.protocol;
  if (protocol == PROTOCOL_TCP ? !opensConnection(packet) : protocol != PROTOCOL_UDP) return false;
  if (!(packet.tuple.ports & 0xffff)) return false;
  // Under a port row, a direct connection has an exact row.
  if (!row) return way == WAY_HAIRPIN && policyHasDirectUdp(client) && !hairpinFindDefault();
  if (!isHairpinRow(row) || connectionIsClosed(row)) return false;
  if (originalPort(row)) return true;
  return wayOf(row) != way && !(protocol == PROTOCOL_UDP && connectionHas(row, HAIRPIN_SHARED));
}

/** True if the lookup key is a UDP connection in which the client sends without the host link. */
function policyHasDirectUdp(client: u32): bool {
  if (connectionProtocol(STATE_CONNECTION_KEY) != PROTOCOL_UDP || !portHasPolicy(client)) return false;
  const row = policyConnectionFind(STATE_CONNECTION_KEY, policyEndpoint(client));
  if (!row) return false;
  return connectionHas(row, CONNECTION_INBOUND) || !connectionHas(row, CONNECTION_ROUTED);
}

/**
 * Negative attempts take a port that is most typical of a client (policy/mid-stream.ts). The next ones take a
 * port that Linux gives to no client by default, and later ones any port that policy takes for a client's.
 */
function aliasFor(original: u32, attempt: i32): u32 {
  const first = attempt >= 0 && attempt < ATTEMPTS_PER_STEP ? LAST_EPHEMERAL_PORT + 1 : FIRST_EPHEMERAL_PORT;
  const last: u32 = attempt < 0 ? LAST_EPHEMERAL_PORT : 0xffff;
  const port = first + (((hash(original | ((attempt as u32) << 16)) >> 40) as u32) % (last + 1 - first));
  return bswap<u16>((attempt < 0 ? port & ~1 : port) as u16);
}

/**
 * Adds an alias for the connection in the lookup key, which it changes. Returns the alias's row, or 0. The
 * last attempts may replace a closed connection.
 *
 * If the server has a high TCP port, only a typical alias shows both hosts the connection's direction. Such
 * an alias may meet a connection without a row, and Linux repeats only one SYN at once. The alias that
 * replaces it (`isReplacement`) therefore avoids the typical ports.
 */
export function addAlias(way: u32, client: u32, isReplacement: bool = false): usize {
  if (!connectionMayBegin()) return 0;
  const key: usize = STATE_CONNECTION_KEY;
  const original = hairpinRowPort(key);
  const hasHighPort = connectionIsTcp(key) && serverPortOf(key, false) >= FIRST_EPHEMERAL_PORT;
  const firstAttempt = hasHighPort && !isReplacement ? -ATTEMPTS_PER_STEP : 0;
  for (let attempt = firstAttempt; attempt < 4 * ATTEMPTS_PER_STEP; attempt++) {
    const alias = aliasFor(original, attempt);
    hairpinKeySetPort(alias);
    const row = connectionFind();
    if (row && (attempt < 3 * ATTEMPTS_PER_STEP || !connectionIsClosed(row))) continue;
    if (alias == original || policyHasDirectUdp(client)) continue;
    if (row) connectionForget(row);
    return hairpinAddAlias(original, way);
  }
  return 0;
}

/**
 * Handles a backend's segment that is neither a SYN-ACK nor a reset, while the connection of the lookup key's
 * row waits for one. The segment belongs to an older connection. Returns the way that the segment takes.
 */
export function meetOlderConnection(packet: Packet, action: Action, row: usize): u32 {
  action.extras |= EXTRA_PROVISIONAL;
  const way = wayOf(row);
  const original = originalPort(row);
  const olderWay = original ? wayOf(hairpinFindDefault()) : way ^ 1;
  const isBareAck = (tcpFlagsOf(packet) & (TCP_ACK | TCP_FIN)) == TCP_ACK && tcpPayloadLength(packet) == 0;
  if (!isBareAck || connectionIsClosed(row)) return olderWay;
  hairpinHandOver(row, olderWay);
  if (original) hairpinKeySetPort(original);
  if (!addAlias(way, NO_PORT, original != 0)) return olderWay;
  if (original) setDestinationPort(beginNat(packet, action), original);
  action.rewrites |= REWRITE_WRONG_ACK;
  return way;
}

/** `row` is the alias's. */
export function translateRequest(packet: Packet, action: Action, row: usize): void {
  setSourcePort(beginNat(packet, action), hairpinRowPort(row));
  action.rewrites |= REWRITE_ALIAS;
}

export function translateReply(packet: Packet, action: Action, row: usize): void {
  setDestinationPort(beginNat(packet, action), originalPort(row));
}

/** Translates a client's ICMP error, if the quoted reply's connection has an alias. */
export function translateClientError(packet: Packet, action: Action, way: u32): void {
  if (!parseQuote(packet)) return;
  keyByDestination(action.network, packet.quote);
  const row = hairpinFindAlias(way);
  if (!row) return;
  setDestinationPort(beginQuoteNat(packet, action), hairpinRowPort(row));
  action.rewrites |= REWRITE_ALIAS;
}

/** Translates an ICMP error about a request. */
export function translateBackendError(packet: Packet, action: Action, row: usize): void {
  setSourcePort(beginQuoteNat(packet, action), originalPort(row));
}

function beginNat(packet: Packet, action: Action): Tuple {
  action.rewrites |= REWRITE_NAT;
  action.balanced = 0;
  return copyOf(packet.tuple, action.tuple);
}

function beginQuoteNat(packet: Packet, action: Action): Tuple {
  beginNat(packet, action);
  action.rewrites |= REWRITE_QUOTE;
  return copyOf(packet.quote, action.quote);
}

function copyOf(from: Tuple, to: Tuple): Tuple {
  memory.copy(changetype<usize>(to), changetype<usize>(from), offsetof<Tuple>());
  return to;
}

function setSourcePort(tuple: Tuple, port: u32): void {
  tuple.ports = (tuple.ports & 0xffff0000) | port;
}

function setDestinationPort(tuple: Tuple, port: u32): void {
  tuple.ports = (tuple.ports & 0xffff) | (port << 16);
}
