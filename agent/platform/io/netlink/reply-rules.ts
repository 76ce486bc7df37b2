/**
 * Routing rules, ip-rule(8), that send the datagrams of some UDP ports to the table of a source route
 * (source-route.ts) instead of the default route.
 *
 * A UDP server that listens on all addresses leaves the source address of a reply to the kernel. The kernel
 * would choose that of the default route, whichever address the request went to.
 */
import { isDeepStrictEqual } from 'node:util';
import { DEFAULT_ROUTES, MAIN_TABLE } from './rtnetlink.ts';
import type { PortSpan, Rtnetlink } from './rtnetlink.ts';

export interface ReplyRules {
  /** The address of the interface. */
  readonly ip: string;
  readonly table: number;
  readonly udpPorts: readonly PortSpan[];
}

/** After the rules for prefixes. The first lets the main table's other routes keep their traffic. */
const [MAIN_PRIORITY, PORT_PRIORITY] = [32_762, 32_763];
/** The kernel refuses a rule for a higher port. */
const LAST_PORT = 65_534;

/** Replaces the rules for the table in the address's family. Returns undefined, or the name of the error. */
export function setReplyRules(kernel: Rtnetlink, { ip, table, udpPorts }: ReplyRules): string | undefined {
  const family = ip.includes(':') ? 6 : 4;
  const source = family === 6 ? { from: ip, choosesSource: true } : { from: '0.0.0.0' };
  const main = {
    priority: MAIN_PRIORITY,
    to: DEFAULT_ROUTES[family],
    table: MAIN_TABLE,
    suppressedLength: 0,
  };
  const spans = udpPorts
    .filter(([first]) => first <= LAST_PORT)
    .map(([first, last]): PortSpan => [first, Math.min(last, LAST_PORT)]);

  for (const udpSourcePorts of spans) {
    const error =
      kernel.addRule(main) ?? kernel.addRule({ priority: PORT_PRIORITY, ...source, udpSourcePorts, table });
    if (error !== undefined) return error;
  }

  const rules = kernel.rules().filter((rule) => rule.family === family && rule.priority === PORT_PRIORITY);
  const outdated = rules.filter(
    (rule) => rule.table === table && !spans.some((span) => isDeepStrictEqual(span, rule.udpSourcePorts)),
  );
  for (const { remove } of outdated) remove();
  return outdated.length > 0 && outdated.length === rules.length ? kernel.removeRule(main) : undefined;
}
