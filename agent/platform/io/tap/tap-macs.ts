/**
 * Lists the MACs of the macvlan children of an interface that are up, in any network namespace. Each child
 * adds its MAC to the unicast filter of its parent, which is the only sign of a container that has never sent
 * a frame. rtnetlink(7), RTM_GETNEIGH with AF_BRIDGE, like `bridge fdb show dev`.
 */
import { viewOf } from '../../../../proto/bytes.ts';
import { interfaceIndex } from '../ifreq.ts';
import { readMac } from '../mac.ts';
import { NLM_F_DUMP, bytesAttribute } from '../netlink/netlink.ts';
import { rtnetlink } from '../netlink/rtnetlink.ts';

const AF_BRIDGE = 7;
const RTM_GETNEIGH = 30;
const NDMSG_SIZE = 12;
const NDM_IFINDEX = 4;
const NDA_LLADDR = 2;
const MAC_SIZE = 6;

/** Returns undefined if the kernel cannot be asked. */
export function childMacs(index: number): number[] | undefined {
  const header = new Uint8Array(Int32Array.of(AF_BRIDGE, index, 0, 0).buffer);
  const response = rtnetlink.query(RTM_GETNEIGH, NLM_F_DUMP, [header]);
  if (typeof response !== 'string') return macsIn(response, index);
  return response === 'ENODEV' ? [] : undefined;
}

/** False if the interface is known to have no macvlan child that is up. */
export function mayHaveChildren(name: string): boolean {
  const index = interfaceIndex(name);
  return index !== undefined && childMacs(index)?.length !== 0;
}

/** The unicast MACs of one interface among the entries of a neighbour dump. */
export function macsIn(entries: readonly Uint8Array[], index: number): number[] {
  return entries.flatMap((body) => {
    if (body.length < NDMSG_SIZE || viewOf(body).getInt32(NDM_IFINDEX, true) !== index) return [];
    const mac = bytesAttribute(body.subarray(NDMSG_SIZE), NDA_LLADDR);
    return mac?.length === MAC_SIZE && (mac[0]! & 1) === 0 ? readMac(viewOf(mac), 0) : [];
  });
}
