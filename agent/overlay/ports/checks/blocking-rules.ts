/**
 * Finds the user's iptables rule that blocks a published port, for `overlayd doctor`. Rules that come before
 * the jump to the OVERLAYD chain, such as those in DOCKER-USER, take precedence over overlayd's ACCEPT rules.
 */
import { cidrContains } from '../../../../proto/prefix.ts';
import type { ForwardedPort } from '../../gateway/foreign/advice.ts';
import { ACCEPT_JUMP, PLACEHOLDER, listsPort } from '../../gateway/saved-rules.ts';
import type { Saved } from '../../gateway/saved-rules.ts';
import { HOST_LINK } from '../../../platform/config/defaults.ts';

const START = 'FORWARD';
/** The chains of other runtimes, which protect only their own bridges and Services. */
const OTHER_RUNTIMES = /^(DOCKER(?!-USER)|KUBE-|LIBVIRT_|NETAVARK)/;
const REFUSAL = /-j (?:DROP|REJECT)\b/;
const PERMISSION = /-j (?:ACCEPT|RETURN)$/;
const JUMP = /-[jg] (\S+)$/;
/** Matches that apply to only some packets of a connection. Rules with such a match are ignored. */
const PARTIAL = /--ctstate|--state|--tcp-flags|! --dport|-m (?:limit|hashlimit|connlimit|recent)/;

export interface BlockingRule {
  /** The rule in the syntax of `iptables-save`. */
  readonly rule: string;
  /** The number of the rule in its chain. */
  readonly number: number;
  /** The rule matches a source address or an interface, so other clients may pass. */
  readonly isForSomeClients: boolean;
}

/** Returns the first rule that drops or rejects the port. `target` is the destination after DNAT. */
export function findBlockingRule(
  rules: Saved,
  target: ForwardedPort,
  chain = START,
  seen: ReadonlySet<string> = new Set(),
): BlockingRule | undefined {
  for (const [index, rule] of (rules.get('filter')?.get(chain) ?? []).entries()) {
    if (rule === ACCEPT_JUMP) return findBlockingRule(rules, target, 'OVERLAYD', seen);
    if (!matchesPort(rule, target)) continue;
    const isForSomeClients = /(?:^| )(?:! )?-[si] /.test(rule);
    if (REFUSAL.test(rule)) return { rule: `-A ${chain} ${rule}`, number: index + 1, isForSomeClients };
    if (PERMISSION.test(rule) && !isForSomeClients) return undefined;
    const next = JUMP.exec(rule)?.[1] ?? '';
    const found =
      seen.has(next) || OTHER_RUNTIMES.test(next)
        ? undefined
        : findBlockingRule(rules, target, next, new Set([...seen, chain]));
    if (found !== undefined)
      return { ...found, isForSomeClients: found.isForSomeClients || isForSomeClients };
  }
  return undefined;
}

/** The rule that opens one published port in both directions, whichever address its container has. */
export function exceptionFor({ protocol, hostPort }: ForwardedPort): string {
  return `-p ${protocol} -m conntrack --ctstate DNAT --ctorigdstport ${hostPort} -j ACCEPT`;
}

function matchesPort(rule: string, target: ForwardedPort): boolean {
  const { protocol, ip, port } = target;
  const [, not = '', out = HOST_LINK] = /(! )?-o (\S+)/.exec(rule) ?? [];
  const [, of = protocol] = /-p (\S+)/.exec(rule) ?? [];
  const [, notTo, to] = /(! )?-d (\S+)/.exec(rule) ?? [];
  if (rule.endsWith(exceptionFor(target))) return true;
  if (PARTIAL.test(rule) || rule.startsWith(PLACEHOLDER)) return false;
  // The gateway reports the rules that deny a destination.
  if (to !== undefined && (!PERMISSION.test(rule) || cidrContains(to, ip) === (notTo !== undefined)))
    return false;
  return (out === HOST_LINK) === (not === '') && of === protocol && listsPort(rule, port) !== false;
}
