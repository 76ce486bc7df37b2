/**
 * Firewall rules of the user that keep clients from published ports. They come before ours, so they hold; who wonders why a port does
 * not answer is to find them.
 */
import type { Saved } from '../gateway/chains.ts';
import { HOST_LINK } from '../config/defaults.ts';

const START = 'FORWARD';
const OURS = '-j OVERLAYD';
const REFUSAL = /-j (?:DROP|REJECT)\b/;
const JUMP = /-[jg] (\S+)$/;
/** They concern some packets of a connection, but not all. */
const PARTIAL = /--ctstate|--state|--tcp-flags|-m (?:limit|hashlimit|connlimit|recent)/;

export interface Obstacle {
  /** As `iptables` takes it. */
  readonly rule: string;
  /** Others may pass. */
  readonly isForSome: boolean;
}

/** `port`: that which the rules see, behind the translation of the address. */
export function obstacle(
  rules: Saved,
  protocol: string,
  port: number,
  chain = START,
  seen: ReadonlySet<string> = new Set(),
): Obstacle | undefined {
  for (const rule of rules.get('filter')?.get(chain) ?? []) {
    if (rule === OURS) return undefined;
    if (!concerns(rule, protocol, port)) continue;
    const isForSome = /(?:^| )(?:! )?-[si] /.test(rule);
    if (REFUSAL.test(rule)) return { rule: `-A ${chain} ${rule}`, isForSome };
    if (/-j (?:ACCEPT|RETURN)$/.test(rule) && !isForSome) return undefined;
    const next = JUMP.exec(rule)?.[1] ?? '';
    const found = seen.has(next)
      ? undefined
      : obstacle(rules, protocol, port, next, new Set([...seen, chain]));
    if (found !== undefined) return { ...found, isForSome: found.isForSome || isForSome };
  }
  return undefined;
}

function concerns(rule: string, protocol: string, port: number): boolean {
  const [, not = '', out = HOST_LINK] = /(! )?-o (\S+)/.exec(rule) ?? [];
  const [, of = protocol] = /-p (\S+)/.exec(rule) ?? [];
  const [, ports] = /--dports? (\S+)/.exec(rule) ?? [];
  if (PARTIAL.test(rule) || / ?-d /.test(rule)) return false;
  return (
    (out === HOST_LINK) === (not === '') && of === protocol && (ports === undefined || hasPort(ports, port))
  );
}

/** `80`, `8000:8010` or a list of them. */
function hasPort(ports: string, port: number): boolean {
  return ports.split(',').some((range) => {
    const [first = 0, last = first] = range.split(':').map(Number);
    return port >= first && port <= last;
  });
}
