/**
 * Keeps a running connection to a virtual IP of the host's kernel, such as a ClusterIP, when the rule for
 * that address goes. Such a connection has two rows: one for the virtual IP, and one for the hairpin flow to
 * its backend (hairpin/track.ts). The second row is judged like any other, so the first may stay open.
 *
 * The core cannot tell which two rows belong together. It therefore keeps a connection only if a rule with
 * RULE_HAIRPIN has allowed it, and if the port's RULE_RUNNING has matched it at every judgement. That rule
 * leaves out the virtual IPs with a backend whose packets do not return to the core.
 */
import { CAUSE_NO_RULE, CAUSE_RULE, VERDICT_ALLOWED, causeOf, outcomeOf } from '../../rings/verdict';
import { OWNER_ANY, OWNER_NONE } from '../../tables/address-set';
import { CLIENT_HAIRPIN, portHasClients } from '../../tables/clients';
import { CONNECTION_STATE, connectionHas } from '../../tables/connection-state';
import { RULE_RUNNING, RuleRow, firstRule } from '../../tables/policy';
import {
  CONNECTION_INBOUND,
  CONNECTION_MAY_LEAVE,
  CONNECTION_VIA_HAIRPIN,
} from '../../tables/policy-connection';
import { BY_HAIRPIN_RULE, ORIGIN_UNKNOWN, judge, judgementOf, outcomeIn, ownerOfOtherEnd } from './rules';

/** Returns the flags that the row of an outgoing connection must get. */
export function hairpinState(key: usize, port: u32, judgement: u64): u32 {
  const rule = changetype<RuleRow>(firstRule(port));
  if (!firstRule(port) || !(rule.flags & RULE_RUNNING)) return 0;
  if (ownerOfOtherEnd(key, rule) == OWNER_NONE) return CONNECTION_MAY_LEAVE;
  return judgement & BY_HAIRPIN_RULE ? CONNECTION_VIA_HAIRPIN : 0;
}

/** Like `judge`, for a connection that has a row. */
export function judgeRow(row: usize, key: usize, port: u32, origin: u32): u64 {
  const isInbound = connectionHas(row, CONNECTION_INBOUND);
  const judgement = judge(key, port, isInbound, origin);
  if (isInbound) return judgement;
  const state = hairpinState(key, port, judgement);
  if (state) atomic.or<u32>(row + CONNECTION_STATE, state);
  if (causeOf(outcomeIn(judgement)) != CAUSE_NO_RULE || !mayKeep(row, port)) return judgement;
  const rule = changetype<RuleRow>(firstRule(port));
  return judgementOf(outcomeOf(VERDICT_ALLOWED, CAUSE_RULE, rule.id), OWNER_ANY);
}

/** True if the row may admit packets although no rule allows a new connection with its ends. */
export function isKept(row: usize, key: usize, port: u32): bool {
  return mayKeep(row, port) && causeOf(outcomeIn(judge(key, port, false, ORIGIN_UNKNOWN))) == CAUSE_NO_RULE;
}

function mayKeep(row: usize, port: u32): bool {
  if (!connectionHas(row, CONNECTION_VIA_HAIRPIN) || connectionHas(row, CONNECTION_MAY_LEAVE)) return false;
  // A kernel that masquerades all connections to virtual IPs returns no hairpin flows.
  if (!firstRule(port) || !portHasClients(port, CLIENT_HAIRPIN)) return false;
  return (changetype<RuleRow>(firstRule(port)).flags & RULE_RUNNING) != 0;
}
