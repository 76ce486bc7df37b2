/**
 * Finds networks whose subnet overlaps addresses that this host reaches in another way: its LAN, a VPN, a
 * bridge or the Internet.
 */
import { readdirSync } from 'node:fs';
import { addressOf, cidrsOverlap, lengthOf } from '../../../../proto/prefix.ts';
import type { Log } from '../../../platform/base/log.ts';
import { setting } from '../../../platform/base/setting.ts';
import { ipKind } from '../../../platform/config/address.ts';
import { POD_NETWORK } from '../../../platform/config/defaults.ts';
import { listSubnets } from '../host-gateway.ts';
import type { LocalRoute } from './local-routes.ts';
import { isDefault, localRoutes } from './local-routes.ts';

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
   * `certain`: a LAN or a specific route, whose addresses are certainly in use. `public`: the addresses may
   * be the user's own. `covered`: a wider route merely covers the subnet.
   */
  readonly kind: 'certain' | 'public' | 'covered';
}

const OVERLAPS_MAX = 20;

export const RECREATE_POD_NETWORK = `When all Nodes run with the new setting, run "overlayd networks rm ${POD_NETWORK} --force" once, and then delete all pods that do not use the host's network. That interrupts their traffic.`;

/** How to change a fixed setting of a network and keep its protections, as the end of a sentence. */
export function recreation(name: string, change: string): string {
  return `note the settings that "overlayd networks inspect ${name}" shows, remove the network's containers, run "overlayd networks rm ${name}", and create it again with ${change} and all its other settings.`;
}

/** How to give the network another subnet, as the end of a sentence. */
export function otherSubnetFix(name: string, isKubernetes: boolean): string {
  return isKubernetes && name === POD_NETWORK
    ? `set ${setting('pod-subnet')}, and kube-proxy's clusterCIDR, to another subnet. ${RECREATE_POD_NETWORK}`
    : `${recreation(name, 'another subnet')} For a network in the configuration, change subnet= on all hosts.`;
}

/** Tests pass `routes` and `uppersOf`. */
export function routeOverlaps(
  network: AddressedNetwork,
  isKubernetes = false,
  routes: readonly LocalRoute[] = localRoutes(),
  uppersOf: (device: string) => readonly string[] = upperDevices,
): RouteOverlap[] {
  const { name, tap } = network;
  const subnets = listSubnets(network);
  const hint = `If containers need those addresses, ${otherSubnetFix(name, isKubernetes)}`;
  const publicOverlaps = subnets
    .filter((cidr) => ipKind(addressOf(cidr)) === 'unicast')
    .map((cidr): RouteOverlap => ({
      network: name,
      message: `subnet ${cidr} of network "${name}" contains public addresses: its containers cannot reach the Internet hosts with those addresses`,
      hint,
      kind: 'public',
    }));
  const found = subnets.flatMap((cidr) =>
    routes
      .filter((route) => !route.isReject && !isDefault(route.cidr) && cidrsOverlap(cidr, route.cidr))
      .map((route) => ({ cidr, route })),
  );
  if (found.length === 0) return publicOverlaps;
  const own = new Set(['lo', ...(tap === undefined ? [] : [tap, ...uppersOf(tap)])]);
  const local = found
    .filter(({ route }) => !own.has(route.device))
    .slice(0, OVERLAPS_MAX)
    .map(({ cidr, route }): RouteOverlap => {
      const isWider = lengthOf(route.cidr) < lengthOf(cidr);
      return {
        network: name,
        message:
          `subnet ${cidr} of network "${name}" overlaps ${route.cidr}, which this host reaches through ${pathOf(route)}: ` +
          `containers on the network cannot reach ${isWider ? cidr : route.cidr} there`,
        hint,
        kind: isWider && !route.isConnected ? 'covered' : 'certain',
      };
    });
  return [...publicOverlaps, ...local];
}

/** The warnings about overlaps that commands print without the doctor. */
export function overlapWarnings(network: AddressedNetwork, isKubernetes = false): string[] {
  return routeOverlaps(network, isKubernetes).flatMap((each) =>
    each.kind === 'covered' ? [] : overlapText(each),
  );
}

function pathOf({ device }: LocalRoute): string {
  return device === '*' ? 'several routers' : device;
}

/** Names a route in a message. */
export function describeRoute(route: LocalRoute): string {
  return route.isReject
    ? `a blackhole or unreachable route to ${route.cidr}`
    : `a route to ${route.cidr} through ${pathOf(route)}`;
}

/**
 * The bridge and the macvlan interfaces on top of a TAP. Their routes lead to the same network, so they are
 * no overlap.
 */
export function upperDevices(device: string): string[] {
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
  for (const text of overlapWarnings(network)) log.warn({ network: network.name }, text);
}
