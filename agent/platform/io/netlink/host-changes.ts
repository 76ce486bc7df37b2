/**
 * Selects the rtnetlink(7) notifications about the host's own network configuration. The interfaces of
 * endpoints come and go with containers, and are left out: a subscriber that listed all interfaces after each
 * of them would make every container slower to start than the last.
 */
import { IFLA_IFNAME } from './links.ts';
import { IFINFOMSG_SIZE, attributeList, bytesAttribute, textOf } from './netlink.ts';
import type { NetlinkMessage } from './netlink.ts';

const [RTM_NEWLINK, RTM_DELLINK, RTM_NEWROUTE, RTM_DELROUTE] = [16, 17, 24, 25];
const [RTM_NEWNETCONF, RTM_DELNETCONF] = [80, 81];
const RTN_MULTICAST = 5;
const ROUTE_TYPE_OFFSET = 7;
const NETCONFMSG_SIZE = 4;
/** The TAP of an endpoint, and both ends of its veth pair (endpoint-veth.ts). */
const ENDPOINT_INTERFACE = /^ov[lhc][0-9a-f]{12}$/;

/** A filter for `monitorNetlink`. */
export function concernsHost({ type, body }: NetlinkMessage): boolean {
  switch (type) {
    case RTM_NEWLINK:
    case RTM_DELLINK:
      return !ENDPOINT_INTERFACE.test(textOf(bytesAttribute(body.subarray(IFINFOMSG_SIZE), IFLA_IFNAME)));
    // Every interface that is up has a route to ff00::/8.
    case RTM_NEWROUTE:
    case RTM_DELROUTE:
      return body[ROUTE_TYPE_OFFSET] !== RTN_MULTICAST;
    // A change lists the interface and one setting. The other messages repeat that an interface was created
    // or deleted.
    case RTM_NEWNETCONF:
      return attributeList(body.subarray(NETCONFMSG_SIZE)).length <= 2;
    case RTM_DELNETCONF:
      return false;
    default:
      return true;
  }
}
