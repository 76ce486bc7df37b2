/**
 * Source-based routing, ip-rule(8): packets from a given address use their own gateway instead of the default
 * route. The other routes of the main table still apply to them.
 */
import { addressOf } from '../../../../proto/prefix.ts';
import { AF_INET } from '../libc.ts';
import { setPrefixRules } from './prefix-rules.ts';
import { setReplyRules } from './reply-rules.ts';
import { DEFAULT_ROUTES, MAIN_TABLE, Rtnetlink } from './rtnetlink.ts';
import type { PortSpan } from './rtnetlink.ts';
import { addressFamily } from '../sockaddr.ts';

export interface SourceRoute {
  readonly ip: string;
  readonly gateway: string;
  /** A routing table that is used only for this route. */
  readonly table: number;
  /** New connections to these prefixes get this source address. Those of the other family are ignored. */
  readonly prefixes: readonly string[];
  /** Datagrams from these ports get this source address. */
  readonly udpPorts?: readonly PortSpan[];
}

/** Right before the kernel's own rule for the main table, which is at 32766. */
const [MAIN_PRIORITY, OWN_PRIORITY] = [32_764, 32_765];

/**
 * Adds the route and its rules through a NETLINK_ROUTE socket of the target namespace. Existing rules are
 * kept, except those of former prefixes and ports. Returns undefined, or the name of the error.
 */
export function setSourceRoute(netlink: number, route: SourceRoute): string | undefined {
  const { ip, gateway, table, udpPorts = [] } = route;
  const kernel = new Rtnetlink(netlink);
  const family = addressFamily(ip);
  const prefixes = route.prefixes.filter((prefix) => addressFamily(addressOf(prefix)) === family);

  const error =
    kernel.addRoute({
      to: DEFAULT_ROUTES[family === AF_INET ? 4 : 6],
      via: gateway,
      table,
      replaces: true,
    }) ??
    kernel.addRule({ priority: MAIN_PRIORITY, from: ip, table: MAIN_TABLE, suppressedLength: 0 }) ??
    kernel.addRule({ priority: OWN_PRIORITY, from: ip, table }) ??
    setPrefixRules(kernel, { ip, table, prefixes }) ??
    setReplyRules(kernel, { ip, table, udpPorts });
  if (error !== undefined) return error;

  // The rules replace the routes with which Docker has started the container.
  for (const to of prefixes) kernel.removeRoute({ to, via: gateway });
  return undefined;
}

/**
 * Removes the rules that `setSourceRoute` has added for these addresses, with any table from `firstTable` on.
 * Other programs' rules for the addresses stay. The route itself ends with its interface.
 */
export function removeSourceRules(netlink: number, ips: readonly string[], firstTable: number): void {
  const kernel = new Rtnetlink(netlink);
  for (const { priority, from = '', table = 0, suppressedLength, remove } of kernel.rules()) {
    const isOwn =
      priority === OWN_PRIORITY
        ? table >= firstTable
        : priority === MAIN_PRIORITY && table === MAIN_TABLE && suppressedLength === 0;
    if (!isOwn || !ips.includes(from)) continue;

    if (priority === OWN_PRIORITY) {
      setPrefixRules(kernel, { ip: from, table, prefixes: [] });
      setReplyRules(kernel, { ip: from, table, udpPorts: [] });
    }
    remove();
  }
}
