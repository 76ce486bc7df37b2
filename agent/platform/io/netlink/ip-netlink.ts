/**
 * Configures IP on an interface through rtnetlink(7): addresses, permanent neighbours, routes and forwarding.
 *
 * It uses neither /proc/sys, which may be read-only for a service, nor `ip`, which may not be installed. It
 * changes only overlayd's own entries: another program's route to the same destination is kept.
 */
import { viewOf } from '../../../../proto/bytes.ts';
import { OverlaydError } from '../../base/errors.ts';
import { AF_INET } from '../libc.ts';
import { readMac, writeMac } from '../mac.ts';
import {
  NLM_F_CREATE,
  NLM_F_REPLACE,
  RTM_NEWLINK,
  attributeOf,
  bytesAttribute,
  u32Bytes,
} from './netlink.ts';
import { IFA_F, MAIN_TABLE, SCOPE, addressBits, ipAttribute, rtnetlink } from './rtnetlink.ts';
import { addressFamily } from '../sockaddr.ts';

const [RTM_NEWNEIGH, RTM_GETNEIGH] = [28, 30];
/** struct ndmsg. */
const NDMSG = { size: 12, state: 8 } as const;
const [NDA_DST, NDA_LLADDR] = [1, 2];
const NUD_PERMANENT = 0x80;
const [IFLA_AF_SPEC, IFLA_INET_CONF, IPV4_DEVCONF_FORWARDING] = [26, 1, 1];

export interface Route {
  /** The destination prefix, in CIDR notation. */
  readonly to: string;
  readonly via: string;
  /** The preferred source address. Undefined means the address of the interface. */
  readonly source: string | undefined;
}

/**
 * Adds an address without a subnet route. An IPv6 address is marked as deprecated. An existing address is
 * left alone, so that the kernel announces no change. Returns true if the address was added. Throws
 * OverlaydError.
 */
export function setAddress(device: number, ip: string): boolean {
  const isIpv6 = addressFamily(ip) !== AF_INET;
  const flags = isIpv6 ? IFA_F.nodad | IFA_F.noPrefixRoute : 0;
  const address = { device, ip, prefixLength: addressBits(ip), scope: SCOPE.link, flags };
  return check(rtnetlink.addAddress(address, isIpv6), `give it the address ${ip}`, 'EEXIST');
}

/** True if the interface has a permanent neighbour entry with this address and MAC. */
export function hasNeighbour(index: number, address: string, mac: number): boolean {
  const response = rtnetlink.query(RTM_GETNEIGH, 0, neighbourParts(index, address, 0));
  const entry = typeof response === 'string' ? undefined : response[0];
  if (entry === undefined || viewOf(entry).getUint16(NDMSG.state, true) !== NUD_PERMANENT) return false;
  const found = bytesAttribute(entry.subarray(NDMSG.size), NDA_LLADDR);
  return found?.length === 6 && readMac(viewOf(found), 0) === mac;
}

/** Throws OverlaydError. */
export function setNeighbour(index: number, address: string, mac: number): void {
  const link = new Uint8Array(6);
  writeMac(viewOf(link), 0, mac);
  const parts = [...neighbourParts(index, address, NUD_PERMANENT), attributeOf(NDA_LLADDR, link)];
  check(rtnetlink.change(RTM_NEWNEIGH, NLM_F_CREATE | NLM_F_REPLACE, parts), `set the neighbour ${address}`);
}

/**
 * Enables forwarding of IPv4 packets that arrive on the interface. IPv6 has no such setting per interface.
 * Throws OverlaydError.
 */
export function setForwarding(index: number): void {
  const value = attributeOf(IPV4_DEVCONF_FORWARDING, u32Bytes(1));
  const nested = attributeOf(IFLA_AF_SPEC, attributeOf(AF_INET, attributeOf(IFLA_INET_CONF, value)));
  const ifinfomsg = new Uint8Array(Int32Array.of(0, index, 0, 0).buffer);
  check(rtnetlink.change(RTM_NEWLINK, 0, [ifinfomsg, nested]), 'let it forward');
}

/** Returns false and does nothing if a route to the same destination exists. Throws OverlaydError. */
export function addRoute(device: number, route: Route): boolean {
  // An IPv6 gateway needs no such flag, because a link-local address is always on-link.
  const isViaOnLink = addressFamily(route.via) === AF_INET;
  return check(rtnetlink.addRoute({ ...route, device, isViaOnLink }), `add a route to ${route.to}`, 'EEXIST');
}

/** Throws OverlaydError. */
export function removeRoute(device: number, to: string): void {
  check(rtnetlink.removeRoute({ device, to }), `remove the route to ${to}`, 'ESRCH');
}

/**
 * Removes the routes through the interface that lead to one of `subnets` with another next hop than `via`, or
 * with none. Returns their destinations. Throws OverlaydError.
 */
export function removeMisdirectedRoutes(device: number, subnets: readonly string[], via: string): string[] {
  return rtnetlink
    .routes(device)
    .filter((route) => route.table === MAIN_TABLE && route.via !== via && subnets.includes(route.to))
    .flatMap((route) => (route.remove() === undefined ? route.to : []));
}

/** Returns a struct ndmsg and the address. */
function neighbourParts(index: number, address: string, state: number): Uint8Array[] {
  const header = new Uint8Array(Int32Array.of(addressFamily(address), index, state).buffer);
  return [header, ...ipAttribute(NDA_DST, address)];
}

/** Returns false for the `harmless` error, and throws OverlaydError for any other. */
function check(error: string | undefined, what: string, harmless?: string): boolean {
  if (error === undefined || error === harmless) return error === undefined;
  throw new OverlaydError('OVL_HOST_LINK', `the kernel does not ${what}: ${error}`);
}
