/**
 * Lets a container's address resolution outlast a restart of the daemon: mcast_solicit in arp(7), set through
 * rtnetlink(7).
 *
 * No ARP request or neighbour solicitation is answered while the daemon is down. By default Linux gives up
 * after three of them, a second apart, and fails the waiting connections with "no route to host". A running
 * packet core ends the search for an unused address after those three seconds
 * (core-wasm/stages/switch/answer.ts).
 *
 * The setting belongs to the interface, and the kernel resets it when the interface moves to another
 * namespace.
 */
import {
  NLM_F_ACK,
  NLM_F_DUMP,
  askOn,
  attributeMap,
  attributeOf,
  hostU32,
  netlinkRequestOf,
  queryOn,
  u32Bytes,
} from './netlink.ts';

const [RTM_GETNEIGHTBL, RTM_SETNEIGHTBL] = [66, 67];
const NDTMSG_SIZE = 4;
const [NDTA_NAME, NDTA_PARMS] = [1, 6];
const [NDTPA_IFINDEX, NDTPA_MCAST_PROBES] = [1, 11];
const DEFAULT_PROBES = 3;
/** Connections are promised to survive a restart of 30 s. */
const PROBES = 30;

/**
 * Raises the number of requests of one interface for IPv4 and IPv6, unless the user has changed it. `netlink`
 * is a NETLINK_ROUTE socket of the interface's namespace. Returns undefined, or the name of the error.
 */
export function raiseNeighbourProbes(netlink: number, index: number): string | undefined {
  const tables = queryOn(
    netlink,
    netlinkRequestOf(RTM_GETNEIGHTBL, NLM_F_DUMP, [new Uint8Array(NDTMSG_SIZE)]),
  );
  if (typeof tables === 'string') return tables;
  const wanted = Buffer.concat([
    attributeOf(NDTPA_IFINDEX, u32Bytes(index)),
    attributeOf(NDTPA_MCAST_PROBES, u32Bytes(PROBES)),
  ]);
  for (const table of tables) {
    const attributes = attributeMap(table.subarray(NDTMSG_SIZE));
    const name = attributes.get(NDTA_NAME);
    const actual = attributeMap(attributes.get(NDTA_PARMS));
    if (name === undefined || hostU32(actual.get(NDTPA_IFINDEX)) !== index) continue;
    if (hostU32(actual.get(NDTPA_MCAST_PROBES)) !== DEFAULT_PROBES) continue;
    const parts = [
      table.subarray(0, NDTMSG_SIZE),
      attributeOf(NDTA_NAME, name),
      attributeOf(NDTA_PARMS, wanted),
    ];
    const error = askOn(netlink, netlinkRequestOf(RTM_SETNEIGHTBL, NLM_F_ACK, parts));
    if (error !== undefined) return error;
  }
  return undefined;
}
