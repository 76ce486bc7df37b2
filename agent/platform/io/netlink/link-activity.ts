/**
 * Reads whether an interface is up, and how many packets it has sent. include/uapi/linux/if_link.h, struct
 * rtnl_link_stats64.
 */
import { viewOf } from '../../../../proto/bytes.ts';
import { IFLA_IFNAME, linkOf } from './links.ts';
import {
  IFINFOMSG_SIZE,
  NETLINK_ROUTE,
  RTM_GETLINK,
  attributeMap,
  attributeOf,
  netlinkRequestOf,
  queryNetlink,
} from './netlink.ts';

const IFLA_STATS64 = 23;
const TX_PACKETS = 8;

export interface LinkActivity {
  readonly isUp: boolean;
  /** Packets that the host's routing or firewall refused do not count. */
  readonly sentPackets: number;
}

/** Undefined if the interface does not exist or cannot be read. */
export function readLinkActivity(name: string): LinkActivity | undefined {
  const parts = [new Uint8Array(IFINFOMSG_SIZE), attributeOf(IFLA_IFNAME, Buffer.from(`${name}\0`))];
  const response = queryNetlink(NETLINK_ROUTE, netlinkRequestOf(RTM_GETLINK, 0, parts));
  const body = typeof response === 'string' ? undefined : response[0];
  const stats = attributeMap(body?.subarray(IFINFOMSG_SIZE)).get(IFLA_STATS64);
  if (body === undefined || stats === undefined) return undefined;
  return { isUp: linkOf(body).isUp, sentPackets: Number(viewOf(stats).getBigUint64(TX_PACKETS, true)) };
}
