/** Lists this host's network interfaces with their kind and their bridge. rtnetlink(7). */
import { NLM_F_DUMP, attributeMap, hostU32, requireNetlink, textOf, viewOf } from './netlink-query.ts';
import { IFINFOMSG_SIZE, NETLINK_ROUTE, netlinkRequestOf } from './rtnetlink.ts';

const RTM_GETLINK = 18;
const [IFLA_IFNAME, IFLA_MASTER, IFLA_LINKINFO] = [3, 10, 18];
const IFLA_INFO_KIND = 1;

export interface ListedLink {
  readonly index: number;
  readonly name: string;
  /** Such as `bridge` or `veth`; empty for hardware. */
  readonly kind: string;
  /** Index of the bridge or bond that the interface is a port of. */
  readonly master: number | undefined;
}

/** Throws OverlaydError. */
export function listLinks(): ListedLink[] {
  const request = netlinkRequestOf(RTM_GETLINK, NLM_F_DUMP, [new Uint8Array(IFINFOMSG_SIZE)]);
  return requireNetlink(NETLINK_ROUTE, request, 'list the network interfaces').map((body) => {
    const attributes = attributeMap(body.subarray(IFINFOMSG_SIZE));
    return {
      index: viewOf(body).getInt32(4, true),
      name: textOf(attributes.get(IFLA_IFNAME)),
      kind: textOf(attributeMap(attributes.get(IFLA_LINKINFO)).get(IFLA_INFO_KIND)),
      master: hostU32(attributes.get(IFLA_MASTER)),
    };
  });
}
