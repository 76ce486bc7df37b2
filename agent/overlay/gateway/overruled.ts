/**
 * Tells the operator of denials that overlayd overrules together with the firewall's default
 * (accept-position.ts). Nothing here changes a rule.
 */
import type { Finding } from '../../platform/base/findings/finding.ts';
import { HOST_LINK } from '../../platform/config/defaults.ts';
import { acceptPosition, belongsToDefault, mayDeny, stopsEverything } from './accept-position.ts';
import { ACCEPT_JUMP, DOCKER_USER, parseRule } from './saved-rules.ts';
import type { Table } from './saved-rules.ts';

/** The fix for a default that overlayd takes for an emergency stop. */
export const MOVE_DEFAULT =
  "If that rule or its chain is the firewall's default, and other rules follow it in FORWARD, move it to the end of FORWARD instead.";
/** Such a rule stops no client: it drops malformed packets. */
const SANITY_CHECK = /state INVALID|--tcp-flags/;

/** The default that precedes overlayd's jump in `filter`, and that the next repair will overrule. */
export function overtakenDefault(filter: Table): string | undefined {
  const [rules, current] = [othersIn(filter), filter.get('FORWARD')?.indexOf(ACCEPT_JUMP) ?? -1];
  const overtaken = rules.slice(acceptPosition(filter, rules), Math.max(current, 0));
  return overtaken.find((rule) => stopsEverything(filter, rule));
}

/** Reports a ban in the chain that is the firewall's default, unless the same ban applies elsewhere. */
export function overruledBanFindings(family: 4 | 6, filter: Table): Finding[] {
  const rules = othersIn(filter);
  const position = acceptPosition(filter, rules);
  const chain = parseRule(rules.slice(position).find((rule) => stopsEverything(filter, rule)) ?? '').target;
  const applied = new Set([...rules.slice(0, position), ...(filter.get(DOCKER_USER) ?? [])]);
  const ban = bansIn(filter, chain).find(({ rule }) => !applied.has(rule));
  if (ban === undefined) return [];
  return [
    {
      check: 'host-link',
      severity: 'warn',
      what: `an IPv${family} firewall rule does not apply to containers, because the chain "${chain}" ends by denying everything and so counts as the firewall's default: -A ${ban.chain} ${ban.rule}`,
      cure: `Put such rules into ${DOCKER_USER} or at the top of FORWARD. Or insert "-i ${HOST_LINK} -j RETURN" and "-o ${HOST_LINK} -j RETURN" before the last rule of "${chain}", whose other rules then apply.`,
    },
  ];
}

function othersIn(filter: Table): string[] {
  return (filter.get('FORWARD') ?? []).filter((rule) => rule !== ACCEPT_JUMP);
}

/** The rules that deny some of overlayd's traffic, in the chain and in those that it always calls. */
function bansIn(filter: Table, chain: string): { chain: string; rule: string }[] {
  return (filter.get(chain) ?? []).flatMap((rule) => {
    const { matches, target } = parseRule(rule);
    if (matches === '') return bansIn(filter, target);
    const interfaces = Array.from(matches.matchAll(/(?<!! )-[io] (\S+)/g), ([, name]) => name);
    const isElsewhere = interfaces.length === 2 && !interfaces.includes(HOST_LINK);
    const isHarmless = isElsewhere || SANITY_CHECK.test(matches) || belongsToDefault(rule, true);
    return !isHarmless && canReachDenial(filter, rule) ? { chain, rule } : [];
  });
}

function canReachDenial(filter: Table, rule: string): boolean {
  const { target } = parseRule(rule);
  const called = filter.get(target);
  if (called === undefined) return target !== 'RETURN' && mayDeny(filter, rule);
  return called.some((each) => canReachDenial(filter, each));
}
