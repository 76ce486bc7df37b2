/** Asks the kernel how it would route a packet, as `ip route get` does. No packet is sent. rtnetlink(7). */
import { viewOf } from '../../../../proto/bytes.ts';
import { AF_INET } from '../libc.ts';
import { attributeMap, hostU32, u32Bytes } from './netlink.ts';
import { ROUTES, RTA, Rtnetlink, addressBits, ipAttribute, ipOf, u32Attribute } from './rtnetlink.ts';
import { addressFamily } from '../sockaddr.ts';

const RTAX_MTU = 2;
const [RTM_F_LOOKUP_TABLE, RTM_F_FIB_MATCH] = [0x1000, 0x2000];
/** The offset of rtm_dst_len. */
const DESTINATION_LENGTH = 1;
/** struct rtnexthop, which starts with its length. */
const NEXT_HOP = { flags: 2, device: 4, size: 8 } as const;
const RTNH_F_DEAD = 1;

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
  /** The source address that the kernel chooses for a query without one. */
  readonly source: string | undefined;
}

export interface NextHops {
  /** The indexes of all interfaces among which the route spreads packets. */
  readonly devices: readonly number[];
  /** The prefix length of the route's destination. */
  readonly prefixLength: number;
}

/**
 * Undefined if the kernel would not send the packet. `netlink`: a NETLINK_ROUTE socket of another network
 * namespace.
 */
export function lookUpRoute(query: RouteQuery, netlink?: number): FoundRoute | undefined {
  const flags = addressFamily(query.to) === AF_INET ? RTM_F_LOOKUP_TABLE : 0;
  const attributes = attributeMap(queryRoute(query, flags, netlink)?.subarray(ROUTES.headerBytes));
  const device = hostU32(attributes.get(RTA.oif));
  const source = ipOf(attributes.get(RTA.prefsrc));
  return device === undefined ? undefined : { device, table: hostU32(attributes.get(RTA.table)), source };
}

/**
 * The MTU that the route has been given, or that the kernel has learnt from an ICMP error. Undefined if there
 * is neither.
 */
export function lookUpRouteMtu(query: RouteQuery): number | undefined {
  const metrics = attributeMap(queryRoute(query, 0)?.subarray(ROUTES.headerBytes)).get(RTA.metrics);
  return hostU32(attributeMap(metrics).get(RTAX_MTU));
}

/** Describes the entry of the routing table that a packet matches, as `ip route get fibmatch` does. */
export function lookUpNextHops(query: RouteQuery): NextHops | undefined {
  const chosen = lookUpRoute(query)?.device;
  if (chosen === undefined) return undefined;
  const entry = queryRoute(query, RTM_F_FIB_MATCH);
  const hops = attributeMap(entry?.subarray(ROUTES.headerBytes)).get(RTA.multipath) ?? new Uint8Array();
  const devices = new Set([chosen]);
  for (let at = 0; at + NEXT_HOP.size <= hops.length;) {
    const hop = viewOf(hops.subarray(at));
    if ((hop.getUint8(NEXT_HOP.flags) & RTNH_F_DEAD) === 0) devices.add(hop.getUint32(NEXT_HOP.device, true));
    at += Math.max(NEXT_HOP.size, hop.getUint16(0, true));
  }
  return { devices: [...devices], prefixLength: entry?.[DESTINATION_LENGTH] ?? 0 };
}

/** Returns a struct rtmsg with its attributes. */
function queryRoute({ to, from, via }: RouteQuery, flags: number, netlink?: number): Uint8Array | undefined {
  const bits = addressBits(to);
  const response = new Rtnetlink(netlink).query(ROUTES.get, 0, [
    Uint8Array.of(addressFamily(to), bits, from === undefined ? 0 : bits, 0, 0, 0, 0, 0),
    u32Bytes(flags),
    ...ipAttribute(RTA.dst, to),
    ...ipAttribute(RTA.src, from),
    ...u32Attribute(RTA.iif, via),
  ]);
  return typeof response === 'string' ? undefined : response[0];
}
