/**
 * Relaying (formats/relay.ts): this host passes datagrams on between two others that cannot reach each other.
 *
 * It changes the first four bytes and reads nothing behind them. What comes from a relay is never relayed again, so there
 * are no loops. Ids are given by control (proto/relay/id.ts); hosts without one take no part and are sent nothing of this.
 */
import { count } from '../memory/count';
import { takeToken } from '../memory/bucket';
import { load16 } from '../memory/bytes';
import { CONFIG_RELAY_PPS, config } from '../memory/config';
import { COUNTER_RELAYED, COUNTER_RELAYED_BYTES } from '../memory/counters';
import { FROM_RELAY, TYPE_MASK, WRAPPER_SIZE } from '../formats/relay';
import { STATE_RELAY_BUCKET, TX_SOCKETS } from '../memory/layout';
import { NO_PEER, findRelayId, peerIsRelayed, peerNetworks, peerRelayId } from '../tables/peer';
import {
  REASON_NONE,
  REASON_RELAY_LOOP,
  REASON_RELAY_RATE,
  REASON_RELAY_REFUSED,
  REASON_RELAY_UNKNOWN,
  REASON_TRUNCATED,
} from '../memory/reason';
import { post } from '../rings/transmit';

/** Something waits in the transmit tables that lies in the receive buffers. */
export let hasRelayed: bool = false;

export function relayedReset(): void {
  hasRelayed = false;
}

/** The peer that sent a relayed datagram, or NO_PEER. */
export function relayedSource(at: usize, length: u32): u32 {
  return length < WRAPPER_SIZE ? NO_PEER : findRelayId(load<u32>(at) >> 8);
}

/** Relays a datagram of peer `source` without copying it. `name` is the sockaddr that it came from. */
export function passOn(source: u32, name: usize, at: usize, length: u32): u32 {
  if (length < WRAPPER_SIZE) return REASON_TRUNCATED;
  const rate = config(CONFIG_RELAY_PPS);
  if (rate == 0) return REASON_RELAY_REFUSED;
  const header = load<u32>(at);
  const destination = findRelayId(header >> 8);
  if (destination == NO_PEER) return REASON_RELAY_UNKNOWN;
  if (destination == source || peerIsRelayed(destination)) return REASON_RELAY_LOOP;
  if ((peerNetworks(source) & peerNetworks(destination)) == 0) return REASON_RELAY_REFUSED;
  if (!takeToken(STATE_RELAY_BUCKET, rate)) return REASON_RELAY_RATE;
  store<u32>(at, (header & TYPE_MASK) | FROM_RELAY | (peerRelayId(source) << 8));
  // All datagrams of a flow have one source port. They leave through one socket, so they stay in order.
  const table = load16(name + 2) & (TX_SOCKETS - 1);
  const reason = post(table, destination, at, length, 1, length, 1);
  if (reason) return reason;
  hasRelayed = true;
  count(COUNTER_RELAYED, 1);
  count(COUNTER_RELAYED_BYTES, length);
  return REASON_NONE;
}
