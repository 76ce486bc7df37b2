/**
 * Reads an interface in another network namespace without entering it: rtnetlink(7), RTM_GETLINK with
 * IFLA_TARGET_NETNSID, which only needs CAP_NET_ADMIN.
 *
 * A namespace gets its id when one of overlayd's interfaces is moved there, or on request. This is read-only:
 * with the same attribute, RTM_SETLINK and RTM_NEWLINK look for the interface in the namespace of the socket,
 * and would move it.
 */
import { viewOf } from '../../../../proto/bytes.ts';
import { IFLA_IFNAME, IFLA_MTU } from './links.ts';
import {
  IFINFOMSG_SIZE,
  NETLINK_ROUTE,
  NLM_F_ACK,
  RTM_GETLINK,
  attributeOf,
  bytesAttribute,
  hostU32,
  netlinkRequestOf,
  queryNetlink,
  u32Bytes,
} from './netlink.ts';

const RTM_NEWNSID = 88;
const RTM_GETNSID = 90;
const RTGENMSG_SIZE = 4; // one byte, padded
const NETNSA_NSID = 1;
const NETNSA_FD = 3;
const NOT_ASSIGNED = 0xffff_ffff;
const IFLA_TARGET_NETNSID = 46;

export interface ForeignLink {
  /** The interface index in the other namespace. */
  readonly index: number;
  readonly mtu: number;
}

/** `namespace` is a file descriptor. Returns undefined if the kernel does not report the interface. */
export function foreignLink(namespace: number, name: string): ForeignLink | undefined {
  const id = namespaceId(namespace);
  if (id === undefined) return undefined;
  const named = [
    attributeOf(IFLA_TARGET_NETNSID, u32Bytes(id)),
    attributeOf(IFLA_IFNAME, new TextEncoder().encode(`${name}\0`)),
  ];
  const body = responseBody(RTM_GETLINK, 0, IFINFOMSG_SIZE, named);
  const mtu = body && hostU32(bytesAttribute(body.subarray(IFINFOMSG_SIZE), IFLA_MTU));
  if (body === undefined || mtu === undefined) return undefined;
  return { index: viewOf(body).getInt32(4, true), mtu };
}

function namespaceId(namespace: number): number | undefined {
  const which = attributeOf(NETNSA_FD, u32Bytes(namespace));
  const known = (): number | undefined => {
    const body = responseBody(RTM_GETNSID, 0, RTGENMSG_SIZE, [which]);
    const id = body && hostU32(bytesAttribute(body.subarray(RTGENMSG_SIZE), NETNSA_NSID));
    return id === NOT_ASSIGNED ? undefined : id;
  };
  const id = known();
  if (id !== undefined) return id;
  responseBody(RTM_NEWNSID, NLM_F_ACK, RTGENMSG_SIZE, [
    which,
    attributeOf(NETNSA_NSID, u32Bytes(NOT_ASSIGNED)),
  ]);
  return known();
}

/** Returns the body of the response, or undefined after an error. */
function responseBody(
  type: number,
  flags: number,
  headBytes: number,
  attributes: readonly Uint8Array[],
): Uint8Array | undefined {
  const request = netlinkRequestOf(type, flags, [new Uint8Array(headBytes), ...attributes]);
  const response = queryNetlink(NETLINK_ROUTE, request);
  return typeof response === 'string' ? undefined : response[0];
}
