/**
 * Balanced flows: connections of clients here to services, and which member has each. They are rows of the flow table:
 *
 *   u8[16] client @0 · u8[16] service @16 · u32 ports, as in packets of the client @32 · u32 VNI, protocol << 24 @36
 *   u8[16] member @40 · u32 last seen @56 · u16 state @60 · u16 port of the member, as in packets @62
 *
 * Packets of either end lead to the same row: it stands in the sets of the client's port. Of clients that come by the host link the VNI
 * is the member's. `flowKey` says what is looked for; without a VNI, where clients of the host link are meant.
 */
import { count } from '../memory/account';
import { COUNTER_BALANCED } from '../memory/counters';
import {
  FLOW_ANSWERED,
  FLOW_BALANCED,
  FLOW_KIND,
  FLOW_ROW_SIZE,
  FLOW_STATE,
  balancedExist,
  flowClaim,
  flowFill,
  flowHostHigh,
  flowHostLow,
  flowIsAlive,
  flowSetOfPort,
} from './flow';
import { FLOW_PORTS, FLOW_SET_SIZE, STATE_FLOW_KEY } from '../memory/layout';

/** The client is a member, and has got itself: it sees the service's address on both ends. */
export const BALANCED_SELF: u32 = 64;
/** The client came by the host link. */
export const BALANCED_HOST: u32 = 128;
/** The member has refused what the flow began with: the next packet goes to another. */
export const BALANCED_REFUSED: u32 = 256;
/** A member that stays has refused it, this one or an earlier one. Silence doesn't count. */
export const BALANCED_REFUSED_ONCE: u32 = 512;
/** It began with this row, by a SYN or a datagram. */
export const BALANCED_OPENING: u32 = 1024;

const PORTS: usize = 32;
const SERVICE_PORT: usize = 34;
const MEMBER_PORT: usize = FLOW_STATE + 2;
const SETS_SIZE: usize = 2 * FLOW_SET_SIZE;
const KINDS: u32 = FLOW_BALANCED | BALANCED_HOST;

/** Clients of services may be behind the port. */
export function portIsBalanced(port: u32): bool {
  return load<u8>(FLOW_PORTS + port) != 0;
}

/** A port that comes into being: whoever is behind it may have had flows before. */
export function balancedPortBegins(port: u32): void {
  store<u8>(FLOW_PORTS + port, balancedExist() ? 1 : 0);
}

export function balancedHas(row: usize, flag: u32): bool {
  return (load<u32>(row, FLOW_STATE) & flag) != 0;
}

export function balancedMark(row: usize, flag: u32): void {
  atomic.or<u32>(row + FLOW_STATE, flag);
}

export function balancedProtocol(row: usize): u32 {
  return load<u8>(row, FLOW_KIND + 3);
}

export function balancedVni(row: usize): u32 {
  return load<u32>(row, FLOW_KIND) & 0xffffff;
}

export function balancedMemberIs(row: usize, high: u64, low: u64): bool {
  return flowHostLow(row) == low && flowHostHigh(row) == high;
}

/** By the lower halves of their addresses. */
export function balancedIsBetween(row: usize, member: u64, client: u64): bool {
  return flowHostLow(row) == member && clientLow(row) == client;
}

export function clientHigh(row: usize): u64 {
  return load<u64>(row);
}

export function clientLow(row: usize): u64 {
  return load<u64>(row, 8);
}

export function serviceHigh(row: usize): u64 {
  return load<u64>(row, 16);
}

export function serviceLow(row: usize): u64 {
  return load<u64>(row, 24);
}

/** Ports as they stand in packets. */
export function clientPort(row: usize): u32 {
  return load<u16>(row, PORTS);
}

export function servicePort(row: usize): u32 {
  return load<u16>(row, SERVICE_PORT);
}

export function memberPort(row: usize): u32 {
  return load<u16>(row, MEMBER_PORT);
}

/** Found last, from either end: packets of one flow mostly follow one another. */
let lastAsked: usize = 0;
let lastAnswered: usize = 0;

function isClients(row: usize, kind: u32): bool {
  return (
    load<u64>(row, 8) == load<u64>(STATE_FLOW_KEY, 8) &&
    load<u16>(row, PORTS) == load<u16>(STATE_FLOW_KEY, PORTS) &&
    load<u64>(row) == load<u64>(STATE_FLOW_KEY) &&
    load<u8>(row, FLOW_KIND + 3) == load<u8>(STATE_FLOW_KEY, FLOW_KIND + 3) &&
    (load<u32>(row, FLOW_STATE) & KINDS) == kind
  );
}

function isAsked(row: usize, kind: u32): bool {
  return (
    load<u64>(row, 24) == load<u64>(STATE_FLOW_KEY, 24) &&
    load<u16>(row, SERVICE_PORT) == load<u16>(STATE_FLOW_KEY, SERVICE_PORT) &&
    isClients(row, kind) &&
    load<u64>(row, 16) == load<u64>(STATE_FLOW_KEY, 16) &&
    (kind != FLOW_BALANCED || load<u32>(row, FLOW_KIND) == load<u32>(STATE_FLOW_KEY, FLOW_KIND)) &&
    flowIsAlive(row)
  );
}

function isAnswered(row: usize, kind: u32, vni: u32): bool {
  return (
    flowHostLow(row) == load<u64>(STATE_FLOW_KEY, 24) &&
    load<u16>(row, MEMBER_PORT) == load<u16>(STATE_FLOW_KEY, SERVICE_PORT) &&
    isClients(row, kind) &&
    flowHostHigh(row) == load<u64>(STATE_FLOW_KEY, 16) &&
    balancedVni(row) == vni &&
    flowIsAlive(row)
  );
}

/** The flow of a client's packet to a service, or 0. */
export function balancedByService(isHost: bool): usize {
  const kind = isHost ? KINDS : FLOW_BALANCED;
  if (lastAsked && isAsked(lastAsked, kind)) return lastAsked;
  const set = flowSetOfPort();
  for (let row = set; row < set + SETS_SIZE; row += FLOW_ROW_SIZE) {
    if (isAsked(row, kind)) return (lastAsked = row);
  }
  return 0;
}

/** The flow of a member's packet to a client, or 0: `flowKey` has the member in the place of the service. `vni`: the member's. */
export function balancedByMember(isHost: bool, vni: u32): usize {
  const kind = isHost ? KINDS : FLOW_BALANCED;
  if (lastAnswered && isAnswered(lastAnswered, kind, vni)) return lastAnswered;
  const set = flowSetOfPort();
  for (let row = set; row < set + SETS_SIZE; row += FLOW_ROW_SIZE) {
    if (isAnswered(row, kind, vni)) return (lastAnswered = row);
  }
  return 0;
}

/**
 * Gives the flow of `flowKey` a member, in `row`, or a new one if that is 0. `port`: behind which the client is. Returns the row; 0: the
 * client's part of the table is full.
 */
export function balancedPut(
  row: usize,
  port: u32,
  vni: u32,
  memberHigh: u64,
  memberLow: u64,
  portOfMember: u32,
  state: u32,
): usize {
  const set = flowSetOfPort();
  store<u32>(STATE_FLOW_KEY, (load<u32>(STATE_FLOW_KEY, FLOW_KIND) & 0xff000000) | vni, FLOW_KIND);
  if (!row) row = flowClaim(set, set + SETS_SIZE, true);
  if (!row) return 0;
  store<u8>(FLOW_PORTS + port, 1);
  flowFill(row, memberHigh, memberLow, state | FLOW_BALANCED | (portOfMember << 16));
  count(COUNTER_BALANCED, 1);
  lastAsked = row;
  return row;
}

/** Nobody has answered what the flow began with. */
export function isUnanswered(row: usize): bool {
  const state = load<u32>(row, FLOW_STATE) & (BALANCED_OPENING | FLOW_ANSWERED);
  return state == BALANCED_OPENING;
}
