/**
 * Finds networks whose subnet overlaps addresses that this host reaches in another way: its LAN, a VPN, a bridge or the
 * Internet.
 */
import { readdirSync } from 'node:fs';
import { cidrsOverlap, parsePrefix } from '../../../proto/networks/cidr.ts';
import type { Log } from '../../platform/base/log.ts';
import { ipKind } from '../../platform/config/address.ts';
import type { LocalRoute } from './local-routes.ts';
import { localRoutes } from './local-routes.ts';

export interface AddressedNetwork {
  readonly name: string;
  readonly subnet?: string | undefined;
  readonly subnet6?: string | undefined;
  /** This host's own interfaces on the network. */
  readonly tap?: string | undefined;
}

export interface RouteOverlap {
  readonly network: string;
  readonly message: string;
  readonly hint: string;
  /**
   * True for LAN addresses and specific routes, which are certainly in use. False for a wide route that merely covers the
   * subnet.
   */
  readonly isCertain: boolean;
}

const OVERLAPS_MAX = 20;
const FIX =
  'Remove the network and create it with another --subnet. For a network in the configuration, change subnet= on all hosts.';

/** Tests pass `routes` and `uppersOf`. */
export function routeOverlaps(
  network: AddressedNetwork,
  routes: readonly LocalRoute[] = localRoutes(),
  uppersOf: (device: string) => readonly string[] = upperDevices,
): RouteOverlap[] {
  const subnets = [network.subnet, network.subnet6].filter((text) => text !== undefined);
  const isPublic = (cidr: string): boolean => ipKind(cidr.split('/', 1)[0]!) === 'unicast';
  return [
    ...subnets.filter(isPublic).map((cidr) => ofInternet(network.name, cidr)),
    ...localOverlaps(network, subnets, routes, uppersOf),
  ];
}

function ofInternet(network: string, cidr: string): RouteOverlap {
  return {
    network,
    message: `subnet ${cidr} of network "${network}" contains public addresses: its containers cannot reach the Internet hosts with those addresses, and have no outbound access`,
    hint: FIX,
    isCertain: true,
  };
}

function localOverlaps(
  { name, tap }: AddressedNetwork,
  subnets: readonly string[],
  routes: readonly LocalRoute[],
  uppersOf: (device: string) => readonly string[],
): RouteOverlap[] {
  const found = subnets.flatMap((cidr) =>
    routes.filter((route) => cidrsOverlap(cidr, route.cidr)).map((route) => ({ cidr, route })),
  );
  if (found.length === 0) return [];
  const own = new Set(['*', 'lo', ...(tap === undefined ? [] : [tap, ...uppersOf(tap)])]);
  return found
    .filter(({ route }) => !own.has(route.device))
    .slice(0, OVERLAPS_MAX)
    .map(({ cidr, route }): RouteOverlap => {
      const isWider = lengthOf(route.cidr) < lengthOf(cidr);
      const lost = isWider ? cidr : route.cidr;
      return {
        network: name,
        message:
          `subnet ${cidr} of network "${name}" overlaps ${route.cidr}, which this host reaches through ${route.device}: ` +
          `containers on the network cannot reach ${lost} there`,
        hint: FIX,
        isCertain: route.isConnected || !isWider,
      };
    });
}

const lengthOf = (cidr: string): number => parsePrefix(cidr)?.length ?? 0;

/** The bridge and the macvlan interfaces on top of a TAP. Their routes lead to the same network, so they are no overlap. */
function upperDevices(device: string): string[] {
  try {
    const uppers = readdirSync(`/sys/class/net/${device}`)
      .filter((entry) => entry.startsWith('upper_'))
      .map((entry) => entry.slice('upper_'.length));
    return [...uppers, ...uppers.flatMap(upperDevices)];
  } catch {
    return [];
  }
}

/** Joins the message and the hint into one line for a log or a warning. */
export const overlapText = ({ message, hint }: Pick<RouteOverlap, 'message' | 'hint'>): string =>
  `${message}. ${hint}`;

export function logOverlaps(network: AddressedNetwork, log: Log): void {
  for (const overlap of routeOverlaps(network)) log.warn({ network: network.name }, overlapText(overlap));
}
