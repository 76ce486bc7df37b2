/**
 * Reads the main routing table, to which overlayd adds its own routes. Other tables apply only through
 * routing rules, which agent/overlay/gateway/foreign examines.
 */
import { readFileSync } from 'node:fs';
import { HOST_LINK } from '../../../platform/config/defaults.ts';
import { linkName } from '../../../platform/io/netlink/links.ts';
import { attributeMap, hostU32 } from '../../../platform/io/netlink/netlink.ts';
import { MAIN_TABLE, ROUTES, RTA, RTPROT, ipOf, rtnetlink } from '../../../platform/io/netlink/rtnetlink.ts';

export interface LocalRoute {
  readonly cidr: string;
  /** `*` for a route with several next hops, or with none. */
  readonly device: string;
  /** The address of the router. */
  readonly via?: string | undefined;
  /** Of two routes to the same prefix, the kernel uses the one with the lower metric. */
  readonly metric: number;
  /** The kernel has added the route for an address of the interface, so it leads to a LAN of this host. */
  readonly isConnected: boolean;
  /** The route leads nowhere: its type is blackhole, unreachable, prohibit or throw. */
  readonly isReject: boolean;
}

/** The offsets of fields in struct rtmsg, and their values: rtnetlink(7). */
const RTMSG = { family: 0, prefixLength: 1, table: 4, protocol: 5, type: 7 } as const;
const [RTN_BLACKHOLE, RTN_THROW] = [6, 9];
const ANY_ADDRESS: Readonly<Record<number, string>> = { 2: '0.0.0.0', 10: '::' };
/** Link-local and multicast addresses are on every interface. */
const LINK_LOCAL_OR_MULTICAST = /^f(?:e[89ab].|f..):/;

/** All routes except those that overlayd created. The list is empty if the kernel's table cannot be read. */
export function localRoutes(): LocalRoute[] {
  return mainRoutes().filter(({ device }) => device !== HOST_LINK);
}

/** The destinations of the routes that overlayd created through the host link. */
export function hostLinkRoutes(): string[] {
  return mainRoutes().flatMap(({ cidr, device }) =>
    device === HOST_LINK && !cidr.endsWith('/0') ? cidr : [],
  );
}

/**
 * Whether the prefix is that of a default route, or one of the two halves with which a VPN overrides that
 * route.
 */
export function isDefault(cidr: string): boolean {
  return cidr.endsWith('/0') || cidr.endsWith('/1');
}

/**
 * The interfaces that have an IPv6 default route in any table (net/ipv6/route.c). Tests pass their own
 * `read`.
 */
export function ipv6DefaultDevices(read = (path: string): string => readFileSync(path, 'utf8')): string[] {
  try {
    const devices = read('/proc/self/net/ipv6_route').matchAll(/^0{32} 00 .* (\S+)$/gm);
    return [...new Set(Array.from(devices, ([, device]) => device!))].filter((device) => device !== 'lo');
  } catch {
    return [];
  }
}

function mainRoutes(): LocalRoute[] {
  const names = new Map<number, string>();
  const nameOf = (index: number): string => names.getOrInsertComputed(index, () => linkName(index) ?? '*');
  const isWanted = (body: Uint8Array): boolean =>
    body[RTMSG.table] === MAIN_TABLE && Object.hasOwn(ANY_ADDRESS, body[RTMSG.family]!);
  try {
    return rtnetlink.dump(ROUTES.get, ROUTES.headerBytes, isWanted).flatMap((body) => routeOf(body, nameOf));
  } catch {
    return [];
  }
}

function routeOf(body: Uint8Array, nameOf: (index: number) => string): LocalRoute | [] {
  const attributes = attributeMap(body.subarray(ROUTES.headerBytes));
  const address = ipOf(attributes.get(RTA.dst)) ?? ANY_ADDRESS[body[RTMSG.family]!]!;
  if (LINK_LOCAL_OR_MULTICAST.test(address)) return [];
  const isReject = body[RTMSG.type]! >= RTN_BLACKHOLE && body[RTMSG.type]! <= RTN_THROW;
  const index = hostU32(attributes.get(RTA.oif));
  return {
    cidr: `${address}/${body[RTMSG.prefixLength]}`,
    device: index === undefined || isReject ? '*' : nameOf(index),
    via: ipOf(attributes.get(RTA.gateway)),
    metric: hostU32(attributes.get(RTA.priority)) ?? 0,
    isConnected: body[RTMSG.protocol] === RTPROT.kernel,
    isReject,
  };
}
