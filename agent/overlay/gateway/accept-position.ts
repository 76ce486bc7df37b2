/**
 * Decides where in FORWARD overlayd accepts the traffic of its containers: last, but before the firewall's
 * default. The position depends only on the present rules of other programs.
 *
 * A default is a rule that no packet gets past, so a jump behind it would accept nothing. An emergency stop
 * is the same rule in another place: in front of a container runtime's rules or, on a host without those, in
 * front of a ban. The jump stays behind such a rule.
 *
 * The only question about an operator's chain is whether a packet can return from it. Bans in the chain do
 * not change the answer. Without that question, a list of bans and a default would look the same.
 */
import { PLACEHOLDER, parseRule } from './saved-rules.ts';
import type { Table } from './saved-rules.ts';

/** These programs insert their jumps at the top, so a rule in front of them was put there later. */
const RUNTIME = /^(DOCKER|KUBE-|NETAVARK|CNI-)/;
/** With these chains, ufw logs and applies its default. They are empty for some of its settings. */
const UFW_DEFAULT = /^ufw6?-(after-logging|reject|track)-forward$/;
/** This chain calls the rules of `ufw route`, which are never a default. */
const UFW_RULES = /^ufw6?-before-forward$/;
const DENIALS = ['DROP', 'REJECT'];
const LOGS = ['LOG', 'NFLOG'];
/** Calico keeps rules with these targets last, and would move them behind the jump again. */
const KEPT_LAST = ['ACCEPT', 'MARK'];

/** Returns the number of rules that must precede the jump. `rules` are those of other programs in FORWARD. */
export function acceptPosition(table: Table, rules: readonly string[]): number {
  const targets = rules.map((rule) => parseRule(rule).target);
  const first = targets.findLastIndex((target) => RUNTIME.test(target)) + 1;
  const stopsAll = rules.map((rule, i) => i >= first && stopsEverything(table, rule));
  const lastBan = rules.findLastIndex((rule, i) => !stopsAll[i] && mayDeny(table, rule));
  const denial = targets.findIndex(
    (target, i) => stopsAll[i] && (first > 0 || i > lastBan || UFW_DEFAULT.test(target)),
  );
  let position = denial < 0 ? targets.findLastIndex((target) => !KEPT_LAST.includes(target)) + 1 : denial;
  while (position > first && belongsToDefault(rules[position - 1]!, denial >= 0)) position--;
  return position;
}

/** Whether the rule can stop a packet, itself or in the chain that it calls. ufw's default is left out. */
export function mayDeny(table: Table, rule: string): boolean {
  const { target } = parseRule(rule);
  if (table.has(target)) return !UFW_DEFAULT.test(target);
  return rule === PLACEHOLDER || [...DENIALS, 'NFQUEUE', 'RETURN'].includes(target);
}

/** Whether the rule only logs the default, or chooses the kind of rejection for a protocol. */
export function belongsToDefault(rule: string, precedesDenial: boolean): boolean {
  const { matches, target } = parseRule(rule);
  if (LOGS.includes(target)) return /^(-m limit( --limit\S* \S+)*)?$/.test(matches);
  return UFW_DEFAULT.test(target) || (precedesDenial && target === 'REJECT' && /^-p \S+$/.test(matches));
}

/** Whether the rule has no condition, and denies the packet or calls a chain that ends with such a rule. */
export function stopsEverything(table: Table, rule: string): boolean {
  const { matches, target } = parseRule(rule);
  return matches === '' && !UFW_RULES.test(target) && neverReturns(table, target);
}

function neverReturns(table: Table, target: string): boolean {
  for (const rule of table.get(target) ?? []) {
    if (stopsEverything(table, rule)) return true;
    const { matches, target: next } = parseRule(rule);
    if (rule === PLACEHOLDER || next === 'RETURN' || (next === 'ACCEPT' && matches === '')) return false;
    // A chain that is entered with "goto" returns to this chain's caller.
    if (rule.endsWith(`-g ${next}`) && !neverReturns(table, next)) return false;
  }
  return DENIALS.includes(target);
}
