/**
 * Reads and changes interfaces in the network namespace of the calling thread: rtnetlink(7),
 * include/uapi/linux/if_link.h.
 */
import { viewOf } from '../../../../proto/bytes.ts';
import { OverlaydError } from '../../base/errors.ts';
import { AF_INET6 } from '../libc.ts';
import { readMac } from '../mac.ts';
import {
  IFINFOMSG_SIZE,
  IFLA_GSO_MAX_SEGS,
  NLM_F_ACK,
  NLM_F_CREATE,
  NLM_F_EXCL,
  RTM_DELLINK,
  RTM_GETLINK,
  RTM_NEWLINK,
  askNetlink,
  askNetlinkAsync,
  attributeMap,
  attributeOf,
  hostU32,
  netlinkRequestOf,
  textOf,
  u32Bytes,
} from './netlink.ts';
import type { Attributes, NetlinkMessage } from './netlink.ts';
import { rtnetlink } from './rtnetlink.ts';
import { netlinkError } from '../system-error.ts';

export const [IFLA_ADDRESS, IFLA_IFNAME, IFLA_MTU, IFLA_GROUP] = [1, 3, 4, 27];
export const [IFLA_VXLAN_PORT, IFLA_VXLAN_COLLECT_METADATA] = [15, 25];
const [IFLA_LINK, IFLA_MASTER, IFLA_TXQLEN] = [5, 10, 13];
const [IFLA_IFALIAS, IFLA_AF_SPEC, IFLA_LINK_NETNSID] = [20, 26, 37];
const [IFLA_LINKINFO, IFLA_INFO_KIND, IFLA_INFO_DATA] = [18, 1, 2];
const [IFLA_TUN_OWNER, IFLA_TUN_TYPE, IFLA_TUN_PI, IFLA_TUN_VNET_HDR] = [1, 3, 4, 5];
const [IFLA_TUN_MULTI_QUEUE, IFLA_TUN_NUM_QUEUES] = [7, 8];
const [IFF_UP, IFF_TAP] = [1, 2];
const IFLA_INET6_ADDR_GEN_MODE = 8;
const IN6_ADDR_GEN_MODE_NONE = 1;
/** The kernel's errors for a name that no interface has, or that is too long for one. */
const NO_SUCH_LINK: ReadonlySet<string> = new Set(['ENODEV', 'ERANGE', 'EINVAL']);

export interface Link {
  readonly index: number;
  readonly name: string;
  /** The driver's name for the type, such as "macvlan". Empty for hardware. */
  readonly kind: string;
  readonly isUp: boolean;
  readonly mac: number | undefined;
  readonly mtu: number | undefined;
  readonly alias: string;
  readonly group: number;
  readonly queueLength: number | undefined;
  readonly gsoMaxSegs: number | undefined;
  /** The index of the lower interface. Undefined if there is none, or if it is in another namespace. */
  readonly parent: number | undefined;
  /** For an end of a veth pair: the index that the other end has in its own namespace. */
  readonly peer: number | undefined;
  /** The index of the bridge, bond or VRF that the interface is a port of. */
  readonly master: number | undefined;
  /** The UDP port of a vxlan device in external mode. Undefined for other interfaces. */
  readonly externalVxlanPort: number | undefined;
  /** Undefined unless the interface is a TAP. */
  readonly tap: TapDetails | undefined;
}

export interface TapDetails {
  /** The user that the TAP is reserved for. */
  readonly owner: number | undefined;
  /** True if frames have a virtio-net header and no packet information. */
  readonly hasOnlyVnetHeader: boolean;
  readonly isMultiQueue: boolean;
  /** The number of attached descriptors. The kernel reports it for multi-queue TAPs only. */
  readonly openQueues: number;
}

/** Returns undefined if there is no such interface. Throws OverlaydError. */
export function readLink(name: string): Link | undefined {
  const parts = [new Uint8Array(IFINFOMSG_SIZE), attributeOf(IFLA_IFNAME, cString(name))];
  const response = rtnetlink.query(RTM_GETLINK, 0, parts);
  if (typeof response !== 'string') return response[0] && linkOf(response[0]);
  if (NO_SUCH_LINK.has(response)) return undefined;
  throw netlinkError('OVL_LINK', `cannot read the interface ${name}`, response);
}

/** Returns undefined if there is no interface with this index. */
export function linkName(index: number): string | undefined {
  const response = rtnetlink.query(RTM_GETLINK, 0, [headerOf(index)]);
  return typeof response === 'string' ? undefined : response[0] && linkOf(response[0]).name;
}

/** Returns undefined if there is no interface with this index. Throws OverlaydError. */
export function readLinkAt(index: number): Link | undefined {
  const response = rtnetlink.query(RTM_GETLINK, 0, [headerOf(index)]);
  if (typeof response !== 'string') return response[0] && linkOf(response[0]);
  if (response === 'ENODEV') return undefined;
  throw netlinkError('OVL_LINK', `cannot read the interface ${index}`, response);
}

/** Throws OverlaydError. */
export function listLinks(): Link[] {
  return rtnetlink.dump(RTM_GETLINK, IFINFOMSG_SIZE).map(linkOf);
}

/** The interfaces that the messages report as new or changed. */
export function linksIn(messages: readonly NetlinkMessage[]): Link[] {
  return messages
    .filter(({ type, body }) => type === RTM_NEWLINK && body.length >= IFINFOMSG_SIZE)
    .map(({ body }) => linkOf(body));
}

/** The interface indexes in link or tc messages. The offset is the same in ifinfomsg and in tcmsg. */
export function indexesIn(messages: readonly NetlinkMessage[]): number[] {
  return messages
    .filter(({ body }) => body.length >= IFINFOMSG_SIZE)
    .map(({ body }) => viewOf(body).getInt32(4, true));
}

/**
 * Creates an interface, down. `link` is a struct ifinfomsg with attributes, `data` has the attributes of the
 * kind, and `what` names the interface in the error. Throws OverlaydError, also if the name is taken.
 */
export function createLink(kind: string, link: Uint8Array, data: Uint8Array, what: string): void {
  const info = [attributeOf(IFLA_INFO_KIND, Buffer.from(kind)), attributeOf(IFLA_INFO_DATA, data)];
  const parts = [link, attributeOf(IFLA_LINKINFO, Buffer.concat(info))];
  const error = rtnetlink.change(RTM_NEWLINK, NLM_F_CREATE | NLM_F_EXCL, parts);
  if (error !== undefined) throw netlinkError('OVL_LINK', `cannot create ${what}`, error);
}

/**
 * Deletes an interface on Node's thread pool, because the kernel takes tens of milliseconds for that. Does
 * nothing if the interface is gone. Rejects with OverlaydError.
 */
export async function deleteLink(link: Pick<Link, 'index' | 'name'>): Promise<void> {
  checkDeletion(link.name, await askNetlinkAsync(deleteLinkRequest(link.index)));
}

/** Like `deleteLink`, but blocks. Throws OverlaydError. */
export function deleteLinkSync(link: Pick<Link, 'index' | 'name'>): void {
  checkDeletion(link.name, askNetlink(deleteLinkRequest(link.index)));
}

export function deleteLinkRequest(index: number): Uint8Array {
  return netlinkRequestOf(RTM_DELLINK, NLM_F_ACK, [headerOf(index)]);
}

function checkDeletion(name: string, error: string | undefined): void {
  if (error !== undefined && error !== 'ENODEV')
    throw netlinkError('OVL_LINK', `cannot delete the interface ${name}`, error);
}

/** Throws OverlaydError. */
export function setLinkAlias(link: Link, alias: string): void {
  change(link, 'alias', attributeOf(IFLA_IFALIAS, new TextEncoder().encode(alias)));
}

/** Throws OverlaydError. */
export function setLinkGroup(link: Link, group: number): void {
  change(link, 'group', attributeOf(IFLA_GROUP, u32Bytes(group)));
}

/** Leaves the interface down, because older kernels rename no interface that is up. Throws OverlaydError. */
export function renameLink(link: Link, name: string): void {
  rtnetlink.change(RTM_NEWLINK, 0, [headerOf(link.index, IFF_UP)]);
  change(link, 'name', attributeOf(IFLA_IFNAME, cString(name)));
}

/**
 * Stops the kernel from generating an IPv6 link-local address. Does nothing without IPv6. Throws
 * OverlaydError.
 */
export function disableAddressGeneration(link: Link): void {
  const mode = attributeOf(IFLA_INET6_ADDR_GEN_MODE, Uint8Array.of(IN6_ADDR_GEN_MODE_NONE));
  const attribute = attributeOf(IFLA_AF_SPEC, attributeOf(AF_INET6, mode));
  change(link, 'IPv6 address generation mode', attribute, 'EAFNOSUPPORT');
}

/**
 * Limits the segments in the super-frames of an interface. Returns undefined, or the name of the error: old
 * kernels refuse.
 */
export function setGsoMaxSegs(index: number, segments: number): string | undefined {
  return askNetlink(newLinkRequest(index, attributeOf(IFLA_GSO_MAX_SEGS, u32Bytes(segments))));
}

/**
 * Sets txqueuelen: the number of frames that may wait to be read from a TAP. The kernel refuses the ioctl for
 * this in a user namespace. Returns undefined, or the name of the error.
 */
export function setQueueLength(index: number, frames: number): string | undefined {
  return askNetlink(newLinkRequest(index, attributeOf(IFLA_TXQLEN, u32Bytes(frames))));
}

/** An RTM_NEWLINK request that changes one attribute of an existing interface. */
export function newLinkRequest(index: number, attribute: Uint8Array): Uint8Array {
  return netlinkRequestOf(RTM_NEWLINK, NLM_F_ACK, [headerOf(index), attribute]);
}

/** A struct ifinfomsg. A request that changes the interface also clears the flags in `cleared`. */
function headerOf(index: number, cleared = 0): Uint8Array {
  return new Uint8Array(Int32Array.of(0, index, 0, cleared).buffer);
}

function change({ index, name }: Link, setting: string, attribute: Uint8Array, harmless?: string): void {
  const error = askNetlink(newLinkRequest(index, attribute));
  if (error === undefined || error === harmless) return;
  throw new OverlaydError('OVL_LINK', `cannot set the ${setting} of ${name}: ${error}`);
}

export function linkOf(body: Uint8Array): Link {
  const attributes = attributeMap(body.subarray(IFINFOMSG_SIZE));
  const info = attributeMap(attributes.get(IFLA_LINKINFO));
  const kind = textOf(info.get(IFLA_INFO_KIND));
  const address = attributes.get(IFLA_ADDRESS);
  const isParentElsewhere = attributes.get(IFLA_LINK_NETNSID) !== undefined;
  return {
    index: viewOf(body).getInt32(4, true),
    name: textOf(attributes.get(IFLA_IFNAME)),
    kind,
    isUp: (viewOf(body).getUint32(8, true) & IFF_UP) !== 0,
    mac: address?.length === 6 ? readMac(viewOf(address), 0) : undefined,
    mtu: hostU32(attributes.get(IFLA_MTU)),
    alias: textOf(attributes.get(IFLA_IFALIAS)),
    group: hostU32(attributes.get(IFLA_GROUP)) ?? 0,
    queueLength: hostU32(attributes.get(IFLA_TXQLEN)),
    gsoMaxSegs: hostU32(attributes.get(IFLA_GSO_MAX_SEGS)),
    parent: isParentElsewhere ? undefined : hostU32(attributes.get(IFLA_LINK)),
    peer: kind === 'veth' ? hostU32(attributes.get(IFLA_LINK)) : undefined,
    master: hostU32(attributes.get(IFLA_MASTER)),
    externalVxlanPort: kind === 'vxlan' ? externalPortOf(attributeMap(info.get(IFLA_INFO_DATA))) : undefined,
    tap: kind === 'tun' ? tapDetailsOf(attributeMap(info.get(IFLA_INFO_DATA))) : undefined,
  };
}

function externalPortOf(data: Attributes): number | undefined {
  const port = data.get(IFLA_VXLAN_PORT);
  const isExternal = data.get(IFLA_VXLAN_COLLECT_METADATA)?.[0] === 1;
  return isExternal && port?.length === 2 ? viewOf(port).getUint16(0) : undefined;
}

function tapDetailsOf(data: Attributes): TapDetails | undefined {
  const byte = (type: number): number | undefined => data.get(type)?.[0];
  if (byte(IFLA_TUN_TYPE) !== IFF_TAP) return undefined;
  return {
    owner: hostU32(data.get(IFLA_TUN_OWNER)),
    hasOnlyVnetHeader: byte(IFLA_TUN_VNET_HDR) === 1 && byte(IFLA_TUN_PI) === 0,
    isMultiQueue: byte(IFLA_TUN_MULTI_QUEUE) === 1,
    openQueues: hostU32(data.get(IFLA_TUN_NUM_QUEUES)) ?? 0,
  };
}

function cString(text: string): Uint8Array {
  return new TextEncoder().encode(`${text}\0`);
}
