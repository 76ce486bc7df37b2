/**
 * Lists, adds and removes the addresses, routes and routing rules of one network namespace: rtnetlink(7),
 * ip-rule(8). A change returns undefined, or the name of the kernel's error, such as "EEXIST".
 */
import { bytesToIp } from '../../../../proto/address.ts';
import { viewOf } from '../../../../proto/bytes.ts';
import { addressOf, lengthOf } from '../../../../proto/prefix.ts';
import { PROTOCOL_NUMBERS } from '../../base/ip-protocols.ts';
import { AF_INET, AF_INET6 } from '../libc.ts';
import {
  NETLINK_ROUTE,
  NLM_F_ACK,
  NLM_F_CREATE,
  NLM_F_DUMP,
  NLM_F_EXCL,
  NLM_F_REPLACE,
  askNetlink,
  askOn,
  attributeMap,
  attributeOf,
  bytesAttribute,
  hostU32,
  netlinkRequestOf,
  queryNetlink,
  queryOn,
  u32Bytes,
} from './netlink.ts';
import type { Attributes } from './netlink.ts';
import { addressFamily, ipBytes } from '../sockaddr.ts';
import { netlinkError } from '../system-error.ts';

/** The message types of each table, and the size of its header: struct ifaddrmsg, rtmsg and fib_rule_hdr. */
const ADDRESSES = { add: 20, remove: 21, get: 22, headerBytes: 8 } as const;
export const ROUTES = { add: 24, remove: 25, get: 26, headerBytes: 12 } as const;
const RULES = { add: 32, remove: 33, get: 34, headerBytes: 12 } as const;

const [IFA_ADDRESS, IFA_LOCAL, IFA_CACHEINFO, IFA_FLAGS] = [1, 2, 6, 8];
export const IFA_F = { nodad: 0x02, permanent: 0x80, noPrefixRoute: 0x200, stablePrivacy: 0x800 } as const;
export const RTA = {
  dst: 1,
  src: 2,
  iif: 3,
  oif: 4,
  gateway: 5,
  priority: 6,
  prefsrc: 7,
  metrics: 8,
  multipath: 9,
  table: 15,
} as const;
const FRA = {
  dst: 1,
  src: 2,
  priority: 6,
  suppressPrefixLength: 14,
  table: 15,
  protocol: 21,
  ipProtocol: 22,
  sourcePorts: 23,
} as const;
export const SCOPE = { universe: 0, link: 253, nowhere: 255 } as const;
/** The origins of routes. */
export const RTPROT = { redirect: 1, kernel: 2, static: 4, ra: 9 } as const;
export const MAIN_TABLE = 254;
export const DEFAULT_ROUTES = { 4: '0.0.0.0/0', 6: '::/0' } as const;
const [RTN_UNICAST, RTNH_F_ONLINK, FR_ACT_TO_TBL] = [1, 4, 1];
const FIB_RULE_FIND_SADDR = 0x1_0000;
const IFA_F_TENTATIVE = 0x40;
const FOREVER = 0xffff_ffff;
const NEW = NLM_F_CREATE | NLM_F_EXCL;

/** An entry as the kernel has listed it. */
export interface Entry {
  readonly family: 4 | 6;
  /** The request repeats the whole entry, so that it matches no other one. */
  readonly remove: () => string | undefined;
}

export interface Address {
  /** The index of the interface. */
  readonly device: number;
  readonly ip: string;
  readonly prefixLength: number;
  readonly scope: number;
  /** Bits of `IFA_F`. */
  readonly flags: number;
}

export interface Route {
  /** The destination prefix, in CIDR notation. */
  readonly to: string;
  /** The index of the interface. Without it, the kernel finds the interface of `via`. */
  readonly device?: number | undefined;
  /** Undefined for an on-link route. */
  readonly via?: string | undefined;
  /** The default is the main table. */
  readonly table?: number;
}

export interface NewRoute extends Route {
  /** The preferred source address. */
  readonly source?: string | undefined;
  readonly metric?: number;
  /** `via` is reachable through `device`, although no route says so. */
  readonly isViaOnLink?: boolean;
  /** The route replaces one with the same destination and metric. */
  readonly replaces?: boolean;
}

export type PortSpan = readonly [first: number, last: number];

/** `[from FROM] [to TO] lookup TABLE`. One of the two must be given. */
export interface RoutingRule {
  readonly priority: number;
  /** The source address. */
  readonly from?: string | undefined;
  /** The IPv6 rule also matches a lookup without a source, if its route would get the source `from`. */
  readonly choosesSource?: boolean | undefined;
  /** The destination prefix, in CIDR notation. */
  readonly to?: string | undefined;
  /** The rule matches only UDP from this range of ports. */
  readonly udpSourcePorts?: PortSpan | undefined;
  readonly table: number;
  /** The rule ignores the routes whose prefix is at most this long. */
  readonly suppressedLength?: number | undefined;
  /** Marks the program that has added the rule. */
  readonly protocol?: number | undefined;
}

export type ListedRoute = Route & Entry & { readonly table: number; readonly protocol: number };
/** A rule of another program may match all sources, or reject packets without a table. */
export type ListedRoutingRule = Omit<RoutingRule, 'from' | 'table'> &
  Entry & { readonly from: string | undefined; readonly table: number | undefined };

export class Rtnetlink {
  readonly #socket: number | undefined;

  /**
   * `socket` is a NETLINK_ROUTE socket of the namespace, which stays the caller's. The default is the
   * namespace of this thread.
   */
  constructor(socket?: number) {
    this.#socket = socket;
  }

  /** `parts` are the header of the message type and the attributes. */
  change(type: number, flags: number, parts: readonly Uint8Array[]): string | undefined {
    const request = netlinkRequestOf(type, NLM_F_ACK | flags, parts);
    return this.#socket === undefined ? askNetlink(request) : askOn(this.#socket, request);
  }

  /** Returns the bodies of the response's messages, or the name of the error. */
  query(
    type: number,
    flags: number,
    parts: readonly Uint8Array[],
    isWanted?: (body: Uint8Array) => boolean,
  ): Uint8Array[] | string {
    const request = netlinkRequestOf(type, flags, parts);
    return this.#socket === undefined
      ? queryNetlink(NETLINK_ROUTE, request, isWanted)
      : queryOn(this.#socket, request, isWanted);
  }

  /**
   * Lists a table. Only the wanted entries are kept, because a routing table can be very large. Throws
   * OverlaydError.
   */
  dump(type: number, headerBytes: number, isWanted?: (body: Uint8Array) => boolean): Uint8Array[] {
    const isKept = (body: Uint8Array): boolean => body.length >= headerBytes && isWanted?.(body) !== false;
    const response = this.query(type, NLM_F_DUMP, [new Uint8Array(headerBytes)], isKept);
    if (typeof response !== 'string') return response;
    throw netlinkError('OVL_LINK', 'cannot list the interfaces, addresses or routes of the kernel', response);
  }

  /** Lists the addresses of one interface, or of all. Throws OverlaydError. */
  addresses(device?: number): (Address & Entry)[] {
    const deviceOf = (body: Uint8Array): number => viewOf(body).getInt32(4, true);
    return this.#list(ADDRESSES, (body) => device === undefined || deviceOf(body) === device).flatMap(
      ({ body, attributes, ...entry }) => {
        const [, prefixLength = 0, shortFlags = 0, scope = 0] = body;
        // With both attributes, IFA_ADDRESS is the address of a point-to-point peer.
        const ip = ipOf(attributes.get(IFA_LOCAL) ?? attributes.get(IFA_ADDRESS));
        const flags = hostU32(attributes.get(IFA_FLAGS)) ?? shortFlags;
        return ip === undefined ? [] : { ...entry, device: deviceOf(body), ip, prefixLength, scope, flags };
      },
    );
  }

  /**
   * The addresses at which this host receives packets. Node's own list omits the interfaces that have no
   * carrier, such as an idle bridge. Throws OverlaydError.
   */
  localIps(): string[] {
    return this.addresses().flatMap(({ ip, flags }) => ((flags & IFA_F_TENTATIVE) === 0 ? ip : []));
  }

  /**
   * The addresses of all interfaces in CIDR notation, including tentative ones. IPv6 link-local addresses are
   * omitted, because each veth pair brings one. Throws OverlaydError.
   */
  localCidrs(): string[] {
    return this.addresses().flatMap(({ ip, prefixLength }) =>
      ip.startsWith('fe80:') ? [] : `${ip}/${prefixLength}`,
    );
  }

  /**
   * `isDeprecated` keeps the host from choosing an IPv6 address as a source while another one fits (RFC 6724,
   * rule 3).
   */
  addAddress({ device, ip, prefixLength, scope, flags }: Address, isDeprecated = false): string | undefined {
    // struct ifa_cacheinfo has the preferred lifetime, the valid lifetime, and two times that only the kernel
    // sets.
    const lifetimes = new Uint8Array(Uint32Array.of(0, FOREVER, 0, 0).buffer);
    return this.change(ADDRESSES.add, NEW, [
      Uint8Array.of(addressFamily(ip), prefixLength, 0, scope),
      u32Bytes(device),
      ...ipAttribute(IFA_LOCAL, ip),
      ...ipAttribute(IFA_ADDRESS, ip),
      ...u32Attribute(IFA_FLAGS, flags),
      ...(isDeprecated ? [attributeOf(IFA_CACHEINFO, lifetimes)] : []),
    ]);
  }

  /**
   * Lists the unicast routes of all tables that lead through one interface, or through any. Throws
   * OverlaydError.
   */
  routes(device?: number): ListedRoute[] {
    const deviceOf = (body: Uint8Array): number | undefined =>
      hostU32(bytesAttribute(body.subarray(ROUTES.headerBytes), RTA.oif));
    const isWanted = (body: Uint8Array): boolean =>
      body[7] === RTN_UNICAST && (device === undefined || deviceOf(body) === device);
    return this.#list(ROUTES, isWanted).map(({ body, attributes, ...entry }) => {
      const [, length, , , shortTable = 0, protocol = 0] = body;
      const to = `${ipOf(attributes.get(RTA.dst)) ?? (entry.family === 4 ? '0.0.0.0' : '::')}/${length}`;
      const table = hostU32(attributes.get(RTA.table)) ?? shortTable;
      return {
        ...entry,
        to,
        device: deviceOf(body),
        via: ipOf(attributes.get(RTA.gateway)),
        table,
        protocol,
      };
    });
  }

  addRoute({ source, metric, isViaOnLink, replaces, ...route }: NewRoute): string | undefined {
    const scope = route.via === undefined ? SCOPE.link : SCOPE.universe;
    const flags = isViaOnLink === true ? RTNH_F_ONLINK : 0;
    return this.change(ROUTES.add, replaces === true ? NLM_F_CREATE | NLM_F_REPLACE : NEW, [
      ...routeParts(route, [RTPROT.static, scope, RTN_UNICAST, flags]),
      ...ipAttribute(RTA.prefsrc, source),
      ...u32Attribute(RTA.priority, metric),
    ]);
  }

  /** Removes the first route that matches, of any protocol and scope. */
  removeRoute(route: Route): string | undefined {
    return this.change(ROUTES.remove, 0, routeParts(route, [0, SCOPE.nowhere, 0, 0]));
  }

  /** Lists the rules in order. A kernel without policy routing has none. */
  rules(): ListedRoutingRule[] {
    try {
      return this.#list(RULES).map(({ body, attributes, ...entry }) => {
        const to = ipOf(attributes.get(FRA.dst));
        const isUdp = attributes.get(FRA.ipProtocol)?.[0] === PROTOCOL_NUMBERS.udp;
        const ports = isUdp ? attributes.get(FRA.sourcePorts) : undefined;
        return {
          ...entry,
          priority: hostU32(attributes.get(FRA.priority)) ?? 0,
          from: ipOf(attributes.get(FRA.src)),
          to: to && `${to}/${body[1]}`,
          udpSourcePorts: ports && [viewOf(ports).getUint16(0, true), viewOf(ports).getUint16(2, true)],
          table: body[7] === FR_ACT_TO_TBL ? hostU32(attributes.get(FRA.table)) : undefined,
          suppressedLength: hostU32(attributes.get(FRA.suppressPrefixLength)),
          protocol: attributes.get(FRA.protocol)?.[0],
        };
      });
    } catch {
      return [];
    }
  }

  /** An existing rule is kept. */
  addRule(rule: RoutingRule): string | undefined {
    const error = this.change(RULES.add, NEW, ruleParts(rule));
    return error === 'EEXIST' ? undefined : error;
  }

  /** A missing rule is no error. */
  removeRule(rule: RoutingRule): string | undefined {
    const error = this.change(RULES.remove, 0, ruleParts(rule));
    return error === 'ENOENT' ? undefined : error;
  }

  /** A dump also has the entries of other families, such as multicast routes and MPLS. */
  #list(
    { get, remove, headerBytes }: typeof ADDRESSES | typeof ROUTES | typeof RULES,
    isWanted?: (body: Uint8Array) => boolean,
  ): (Entry & { readonly body: Uint8Array; readonly attributes: Attributes })[] {
    const isIp = (body: Uint8Array): boolean => body[0] === AF_INET || body[0] === AF_INET6;
    return this.dump(get, headerBytes, (body) => isIp(body) && isWanted?.(body) !== false).map((body) => ({
      family: body[0] === AF_INET ? 4 : 6,
      remove: () => this.change(remove, 0, [body]),
      body,
      attributes: attributeMap(body.subarray(headerBytes)),
    }));
  }
}

/** The client for the namespace of the calling thread. */
export const rtnetlink = new Rtnetlink();

/** `tail` has the last fields of struct rtmsg: the protocol, the scope, the type and the flags. */
function routeParts({ to, device, via, table = MAIN_TABLE }: Route, tail: readonly number[]): Uint8Array[] {
  const ip = addressOf(to);
  return [
    Uint8Array.of(addressFamily(ip), lengthOf(to), 0, 0, 0, ...tail, 0, 0, 0),
    ...ipAttribute(RTA.dst, ip),
    ...u32Attribute(RTA.table, table),
    ...u32Attribute(RTA.oif, device),
    ...ipAttribute(RTA.gateway, via),
  ];
}

function ruleParts(rule: RoutingRule): Uint8Array[] {
  const { priority, from, choosesSource, to, udpSourcePorts, table, suppressedLength, protocol } = rule;
  const [subnet, length] = to === undefined ? [undefined, 0] : [addressOf(to), lengthOf(to)];
  const sourceLength = from === undefined ? 0 : addressBits(from);
  return [
    Uint8Array.of(addressFamily((from ?? subnet)!), length, sourceLength, 0, 0, 0, 0, FR_ACT_TO_TBL),
    u32Bytes(choosesSource === true ? FIB_RULE_FIND_SADDR : 0),
    ...ipAttribute(FRA.src, from),
    ...ipAttribute(FRA.dst, subnet),
    ...(udpSourcePorts === undefined
      ? []
      : [
          attributeOf(FRA.ipProtocol, Uint8Array.of(PROTOCOL_NUMBERS.udp)),
          attributeOf(FRA.sourcePorts, new Uint8Array(Uint16Array.from(udpSourcePorts).buffer)),
        ]),
    ...u32Attribute(FRA.priority, priority),
    ...u32Attribute(FRA.table, table),
    ...u32Attribute(FRA.suppressPrefixLength, suppressedLength),
    ...(protocol === undefined ? [] : [attributeOf(FRA.protocol, Uint8Array.of(protocol))]),
  ];
}

export function addressBits(ip: string): number {
  return addressFamily(ip) === AF_INET ? 32 : 128;
}

/** Returns no attribute for an undefined value. */
export function ipAttribute(type: number, ip: string | undefined): Uint8Array[] {
  return ip === undefined ? [] : [attributeOf(type, ipBytes(ip).subarray(-addressBits(ip) / 8))];
}

/** Returns no attribute for an undefined value. */
export function u32Attribute(type: number, value: number | undefined): Uint8Array[] {
  return value === undefined ? [] : [attributeOf(type, u32Bytes(value))];
}

export function ipOf(bytes: Uint8Array | undefined): string | undefined {
  return bytes && bytesToIp(bytes);
}
