/**
 * Finds the user's iptables rule that blocks a published port, for `overlayd doctor`. Rules that come before
 * the jump to the OVERLAYD chain, such as those in DOCKER-USER, take precedence over overlayd's ACCEPT rules.
 */
import { ACCEPT_JUMP, PLACEHOLDER, listsPort } from '../gateway/saved-rules.ts';
import type { Saved } from '../gateway/saved-rules.ts';
import { HOST_LINK } from '../../platform/config/defaults.ts';

const START = 'FORWARD';
/** These programs keep others away from their own bridges and Services. */
const OTHER_RUNTIMES = /^(DOCKER(?!-USER)|KUBE-|LIBVIRT_|NETAVARK)/;
const REFUSAL = /-j (?:DROP|REJECT)\b/;
const JUMP = /-[jg] (\S+)$/;
/** Matches that apply to only some packets of a connection. Rules with such a match are ignored. */
const PARTIAL = /--ctstate|--state|--tcp-flags|! --dport|-m (?:limit|hashlimit|connlimit|recent)/;

export interface BlockingRule {
  /** The rule in the syntax of `iptables-save`. */
  readonly rule: string;
  /** The rule matches a source address or an interface, so other clients may pass. */
  readonly isForSomeClients: boolean;
}

/** Returns the first rule that drops or rejects the port. `port` is the destination port after DNAT. */
export function findBlockingRule(
  rules: Saved,
  protocol: string,
  port: number,
  chain = START,
  seen: ReadonlySet<string> = new Set(),
): BlockingRule | undefined {
  for (const rule of rules.get('filter')?.get(chain) ?? []) {
    if (rule === ACCEPT_JUMP) return findBlockingRule(rules, protocol, port, 'OVERLAYD', seen);
    if (!concerns(rule, protocol, port)) continue;
    const isForSomeClients = /(?:^| )(?:! )?-[si] /.test(rule);
    if (REFUSAL.test(rule)) return { rule: `-A ${chain} ${rule}`, isForSomeClients };
    if (/-j (?:ACCEPT|RETURN)$/.test(rule) && !isForSomeClients) return undefined;
    const next = JUMP.exec(rule)?.[1] ?? '';
    const found =
      seen.has(next) || OTHER_RUNTIMES.test(next)
        ? undefined
        : findBlockingRule(rules, protocol, port, next, new Set([...seen, chain]));
    if (found !== undefined)
      return { ...found, isForSomeClients: found.isForSomeClients || isForSomeClients };
  }
  return undefined;
}

function concerns(rule: string, protocol: string, port: number): boolean {
  const [, not = '', out = HOST_LINK] = /(! )?-o (\S+)/.exec(rule) ?? [];
  const [, of = protocol] = /-p (\S+)/.exec(rule) ?? [];
  if (PARTIAL.test(rule) || rule.startsWith(PLACEHOLDER) || / ?-d /.test(rule)) return false;
  return (out === HOST_LINK) === (not === '') && of === protocol && listsPort(rule, port) !== false;
}
