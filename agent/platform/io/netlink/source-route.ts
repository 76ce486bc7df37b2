/**
 * Source-based routing, ip-rule(8): packets from a given address use their own gateway instead of the default
 * route. The other routes of the main table still apply to them.
 */
import { AF_INET } from '../libc.ts';
import { DEFAULT_ROUTES, MAIN_TABLE, Rtnetlink } from './rtnetlink.ts';
import { addressFamily } from '../sockaddr.ts';

export interface SourceRoute {
  readonly ip: string;
  readonly gateway: string;
  /** A routing table that is used only for this route. */
  readonly table: number;
}

/** Right before the kernel's own rule for the main table, which is at 32766. */
const [MAIN_PRIORITY, OWN_PRIORITY] = [32_764, 32_765];

/**
 * Adds the route and its rules through a NETLINK_ROUTE socket of the target namespace. Existing rules are
 * kept. Returns undefined, or the name of the error.
 */
export function setSourceRoute(netlink: number, { ip, gateway, table }: SourceRoute): string | undefined {
  const kernel = new Rtnetlink(netlink);
  const to = DEFAULT_ROUTES[addressFamily(ip) === AF_INET ? 4 : 6];
  return (
    kernel.addRoute({ to, via: gateway, table, replaces: true }) ??
    kernel.addRule({ priority: MAIN_PRIORITY, from: ip, table: MAIN_TABLE, suppressedLength: 0 }) ??
    kernel.addRule({ priority: OWN_PRIORITY, from: ip, table })
  );
}

/**
 * Removes the rules that `setSourceRoute` has added for these addresses, with any table from `firstTable` on.
 * Other programs' rules for the addresses stay. The route itself ends with its interface.
 */
export function removeSourceRules(netlink: number, ips: readonly string[], firstTable: number): void {
  for (const { priority, from = '', table = 0, suppressedLength, remove } of new Rtnetlink(netlink).rules()) {
    const isOwn =
      priority === OWN_PRIORITY
        ? table >= firstTable
        : priority === MAIN_PRIORITY && table === MAIN_TABLE && suppressedLength === 0;
    if (isOwn && ips.includes(from)) remove();
  }
}
