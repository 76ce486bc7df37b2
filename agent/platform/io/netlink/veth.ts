/**
 * Creates veth pairs, and finds the other end of one. veth(4), include/uapi/linux/veth.h.
 *
 * The kernel deletes both ends together, also when the network namespace of one end is destroyed.
 */
import { viewOf } from '../../../../proto/bytes.ts';
import { IFLA_ADDRESS, IFLA_GROUP, IFLA_IFNAME, IFLA_MTU, createLink, listLinks } from './links.ts';
import type { Link } from './links.ts';
import { writeMac } from '../mac.ts';
import { IFINFOMSG_SIZE, attributeOf, u32Bytes } from './netlink.ts';

const [IFLA_NUM_TX_QUEUES, IFLA_NUM_RX_QUEUES] = [31, 32];
const VETH_INFO_PEER = 1;
const MAC_SIZE = 6;

export interface VethEnd {
  readonly name: string;
  /** The MAC as a 48-bit number. The default is random. */
  readonly mac?: number | undefined;
  readonly mtu?: number;
  readonly group?: number;
}

/** Creates both ends in one step, down. Throws OverlaydError, also if one of the names is taken. */
export function createVeth(end: VethEnd, peer: VethEnd): void {
  const data = attributeOf(VETH_INFO_PEER, linkMessageOf(peer));
  createLink('veth', linkMessageOf(end), data, `the veth pair ${end.name} and ${peer.name}`);
}

/**
 * The other end of a pair, if it is in the current namespace. `end` may be in another one. Throws
 * OverlaydError.
 */
export function findVethPeer(end: Link): Link | undefined {
  return listLinks().find(({ index, peer }) => index === end.peer && peer === end.index);
}

/**
 * A struct ifinfomsg with attributes. Without the queue counts, the kernel would allocate queues for every
 * CPU.
 */
function linkMessageOf({ name, mac, mtu, group }: VethEnd): Uint8Array {
  const parts = [
    new Uint8Array(IFINFOMSG_SIZE),
    attributeOf(IFLA_IFNAME, Buffer.from(`${name}\0`)),
    attributeOf(IFLA_NUM_TX_QUEUES, u32Bytes(1)),
    attributeOf(IFLA_NUM_RX_QUEUES, u32Bytes(1)),
  ];
  if (mtu !== undefined) parts.push(attributeOf(IFLA_MTU, u32Bytes(mtu)));
  if (group !== undefined) parts.push(attributeOf(IFLA_GROUP, u32Bytes(group)));
  if (mac !== undefined) {
    const address = new Uint8Array(MAC_SIZE);
    writeMac(viewOf(address), 0, mac);
    parts.push(attributeOf(IFLA_ADDRESS, address));
  }
  return Buffer.concat(parts);
}
