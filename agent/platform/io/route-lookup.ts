/** Asks the kernel how it would route a packet, as `ip route get` does. No packet is sent. rtnetlink(7). */
import { bytesToIp } from '../../../proto/address.ts';
import {
  NETLINK_ROUTE,
  attributeMap,
  attributeOf,
  hostU32,
  netlinkRequestOf,
  queryNetlink,
  queryOn,
  u32Bytes,
} from './netlink.ts';
import { AF_INET } from './libc.ts';
import { addressFamily, ipBytes } from './sockaddr.ts';

const RTM_GETROUTE = 26;
const [RTA_DST, RTA_SRC, RTA_IIF, RTA_OIF, RTA_PREFSRC, RTA_TABLE] = [1, 2, 3, 4, 7, 15];
const RTM_F_LOOKUP_TABLE = 0x1000;
/** The size of struct rtmsg. */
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
  /** The source address that the kernel chooses for a query without one. */
  readonly source: string | undefined;
}

/** Undefined if the kernel would not send the packet. `netlink`: a NETLINK_ROUTE socket of another network namespace. */
export function lookUpRoute({ to, from, via }: RouteQuery, netlink?: number): FoundRoute | undefined {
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
  const response = netlink === undefined ? queryNetlink(NETLINK_ROUTE, request) : queryOn(netlink, request);
  if (typeof response === 'string') return undefined;
  const attributes = attributeMap(response[0]?.subarray(HEAD_SIZE));
  const device = hostU32(attributes.get(RTA_OIF));
  const source = bytesToIp(attributes.get(RTA_PREFSRC) ?? new Uint8Array());
  return device === undefined ? undefined : { device, table: hostU32(attributes.get(RTA_TABLE)), source };
}
