/** Asks the kernel how it would route a packet, as `ip route get` does, and lists the routing rules. No packet is sent. rtnetlink(7). */
import { NLM_F_DUMP, attributeMap, hostU32, queryNetlink } from './netlink-query.ts';
import { NETLINK_ROUTE, attributeOf, netlinkRequestOf, u32Bytes } from './rtnetlink.ts';
import { AF_INET, AF_INET6 } from './libc.ts';
import { addressFamily, ipBytes } from './sockaddr.ts';

const [RTM_GETROUTE, RTM_GETRULE] = [26, 34];
const [RTA_DST, RTA_SRC, RTA_IIF, RTA_OIF, RTA_TABLE] = [1, 2, 3, 4, 15];
const [FRA_PRIORITY, FRA_TABLE] = [6, 15];
const RTM_F_LOOKUP_TABLE = 0x1000;
const FR_ACT_TO_TBL = 1;
/** Of struct rtmsg and struct fib_rule_hdr. */
const HEAD_SIZE = 12;

export interface RouteQuery {
  readonly to: string;
  readonly from?: string;
  /** Index of the interface on which a forwarded packet arrives. */
  readonly via?: number;
}

export interface FoundRoute {
  /** Index of the outgoing interface. */
  readonly device: number;
  readonly table: number | undefined;
}

export interface RoutingRule {
  readonly priority: number;
  /** Undefined for a rule that rejects packets or jumps to another rule. */
  readonly table: number | undefined;
}

/** Undefined if the kernel would not send the packet. */
export function lookUpRoute({ to, from, via }: RouteQuery): FoundRoute | undefined {
  const family = addressFamily(to);
  const bytesOf = (ip: string): Uint8Array => ipBytes(ip).subarray(family === AF_INET ? 12 : 0);
  const bits = bytesOf(to).length * 8;
  const request = netlinkRequestOf(RTM_GETROUTE, 0, [
    Uint8Array.of(family, bits, from === undefined ? 0 : bits, 0, 0, 0, 0, 0),
    u32Bytes(family === AF_INET ? RTM_F_LOOKUP_TABLE : 0),
    attributeOf(RTA_DST, bytesOf(to)),
    ...(from === undefined ? [] : [attributeOf(RTA_SRC, bytesOf(from))]),
    ...(via === undefined ? [] : [attributeOf(RTA_IIF, u32Bytes(via))]),
  ]);
  const response = queryNetlink(NETLINK_ROUTE, request);
  if (typeof response === 'string') return undefined;
  const attributes = attributeMap(response[0]?.subarray(HEAD_SIZE));
  const device = hostU32(attributes.get(RTA_OIF));
  return device === undefined ? undefined : { device, table: hostU32(attributes.get(RTA_TABLE)) };
}

/** In the order in which the kernel applies them. Empty for a kernel without policy routing. */
export function routingRules(family: 4 | 6): RoutingRule[] {
  const head = new Uint8Array(HEAD_SIZE).fill(family === 4 ? AF_INET : AF_INET6, 0, 1);
  const response = queryNetlink(NETLINK_ROUTE, netlinkRequestOf(RTM_GETRULE, NLM_F_DUMP, [head]));
  if (typeof response === 'string') return [];
  return response.map((body) => {
    const attributes = attributeMap(body.subarray(HEAD_SIZE));
    const table = body[7] === FR_ACT_TO_TBL ? hostU32(attributes.get(FRA_TABLE)) : undefined;
    return { priority: hostU32(attributes.get(FRA_PRIORITY)) ?? 0, table };
  });
}
