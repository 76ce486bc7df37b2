/**
 * Judges the connection in the connection table's lookup key by the rules of a port. The key's local end is
 * the port's container.
 */
import { word } from '../../formats/checksum';
import { PROTOCOL_ICMP } from '../../formats/ipv4';
import { NEXT_ICMPV6 } from '../../formats/ipv6';
import { PROTOCOL_TCP } from '../../formats/tcp';
import { STATE_CONNECTION_KEY } from '../../memory/layout';
import {
  CAUSE_NO_RULE,
  CAUSE_OLD_HOST,
  CAUSE_OPEN,
  CAUSE_PENDING,
  CAUSE_RULE,
  VERDICT_ALLOWED,
  VERDICT_AUDITED,
  VERDICT_DENIED,
  outcomeOf,
} from '../../rings/verdict';
import { OWNER_ANY, OWNER_NONE, OWNER_PEER, highMask, lowMask, setOwnerOf } from '../../tables/address-set';
import { CONNECTION_KIND } from '../../tables/connection-state';
import { isMapped } from '../../tables/neighbour';
import {
  POLICY_AUDIT,
  POLICY_EGRESS,
  POLICY_INGRESS,
  POLICY_PENDING,
  POLICY_REFUSES_OLD_HOSTS,
  RULE_HAS_SET,
  RULE_INGRESS,
  RULE_RUNNING,
  RuleRow,
  firstRule,
  isOldHost,
  policyHas,
} from '../../tables/policy';

/**
 * An origin says where a packet of the connection's client came from. It is OWNER_LOCAL, OWNER_PEER plus a
 * peer, or one of these two values. The origin is unknown if the packet at hand is not the client's.
 */
export const ORIGIN_UNKNOWN: u32 = 0;
export const ORIGIN_HOST_LINK: u32 = 1;

/** The owner that the last judgement requires of the client's packets. */
let requiredOwner: u32 = OWNER_ANY;

export function ownerOfLastJudgement(): u32 {
  return requiredOwner;
}

/** The flags of the rule that matched in the last judgement, or 0. */
let matchedFlags: u32 = 0;

export function flagsOfLastJudgement(): u32 {
  return matchedFlags;
}

export function originFits(origin: u32, owner: u32): bool {
  return owner == OWNER_ANY || origin == owner || origin == ORIGIN_UNKNOWN;
}

export function isRefusedHost(port: u32, origin: u32): bool {
  return origin >= OWNER_PEER && policyHas(port, POLICY_REFUSES_OLD_HOSTS) && isOldHost(origin - OWNER_PEER);
}

/** Returns the outcome (rings/verdict.ts). `isInbound` is true if the other end is the client. */
export function judge(port: u32, isInbound: bool, origin: u32): u32 {
  requiredOwner = OWNER_ANY;
  matchedFlags = 0;
  if (policyHas(port, POLICY_PENDING)) return refusal(port, CAUSE_PENDING);
  if (isRefusedHost(port, origin)) return refusal(port, CAUSE_OLD_HOST);
  if (!policyHas(port, isInbound ? POLICY_INGRESS : POLICY_EGRESS))
    return outcomeOf(VERDICT_ALLOWED, CAUSE_OPEN, 0);
  let protocol: u32 = load<u8>(STATE_CONNECTION_KEY, CONNECTION_KIND + 3);
  if (protocol == NEXT_ICMPV6) protocol = PROTOCOL_ICMP;
  const serverPort = serverPortOf(isInbound);
  for (let row = firstRule(port); row; row = changetype<RuleRow>(row).next) {
    const rule = changetype<RuleRow>(row);
    if (((rule.flags & RULE_INGRESS) != 0) != isInbound || rule.flags & RULE_RUNNING) continue;
    if (rule.protocol && rule.protocol != protocol) continue;
    if (serverPort < rule.firstPort || serverPort > rule.lastPort) continue;
    const owner = ownerOfOtherEnd(rule);
    if (owner == OWNER_NONE || !originFits(origin, owner)) continue;
    if (isInbound) requiredOwner = owner;
    matchedFlags = rule.flags;
    return outcomeOf(VERDICT_ALLOWED, CAUSE_RULE, rule.id);
  }
  return refusal(port, CAUSE_NO_RULE);
}

/** The TCP or UDP port of the local end if `isInbound`, and otherwise that of the other end. */
export function serverPortOf(isInbound: bool): u32 {
  return word(load<u16>(STATE_CONNECTION_KEY + (isInbound ? 32 : 34)));
}

/** True if a rule of the direction is for exactly the server's TCP port, whichever peer it allows. */
export function namesServerPort(port: u32, isInbound: bool): bool {
  const serverPort = serverPortOf(isInbound);
  for (let row = firstRule(port); row; row = changetype<RuleRow>(row).next) {
    const rule = changetype<RuleRow>(row);
    if (((rule.flags & RULE_INGRESS) != 0) != isInbound || rule.protocol != PROTOCOL_TCP) continue;
    if (rule.firstPort == serverPort && rule.lastPort == serverPort) return true;
  }
  return false;
}

export function ownerOfOtherEnd(rule: RuleRow): u32 {
  const high = load<u64>(STATE_CONNECTION_KEY, 16);
  const low = load<u64>(STATE_CONNECTION_KEY, 24);
  if (rule.flags & RULE_HAS_SET) return setOwnerOf(rule.peer, high, low);
  const differs =
    ((high ^ rule.prefixHigh) & highMask(rule.peer)) | ((low ^ rule.prefixLow) & lowMask(rule.peer));
  return !differs && isMapped(high, low) == isMapped(rule.prefixHigh, rule.prefixLow)
    ? OWNER_ANY
    : OWNER_NONE;
}

export function refusal(port: u32, cause: u32): u32 {
  return outcomeOf(policyHas(port, POLICY_AUDIT) ? VERDICT_AUDITED : VERDICT_DENIED, cause, 0);
}
