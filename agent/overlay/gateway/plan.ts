/**
 * Decides which networks get a gateway row in the packet core, and which of them also get a route through the
 * host link. The decision is a pure function.
 *
 * The kernel prefers the longer prefix. A wider route therefore loses only the subnet, and a narrower one
 * keeps its traffic, so neither is a reason to refuse the route. `conflictOf` and `precautionFor` list the
 * reasons.
 */
import { cidrContains, cidrWithin, cidrsOverlap, lengthOf } from '../../../proto/prefix.ts';
import { ipFamily } from '../../platform/config/address.ts';
import type { LocalAddress } from '../../platform/config/underlay.ts';
import type { GatewayChange } from '../../datapath/dataplane/dataplane.ts';
import type { LocalRoute } from '../networks/subnets/local-routes.ts';

interface InternalFacts {
  /** The host reaches the containers from the gateway address, and nothing else passes the host link. */
  readonly isInternal?: boolean | undefined;
  /** The first and last source port of those connections; undefined if this host may use all. */
  readonly sourcePorts?: readonly [number, number] | undefined;
}

/** One address family of a network that this host is attached to, or whose records it reads. */
export interface GatewayNetwork extends InternalFacts {
  readonly index: number;
  readonly id: string;
  readonly name: string;
  /** The subnet in CIDR notation. */
  readonly subnet: string | undefined;
  /** The gateway address that this host answers for; undefined if there is none. */
  readonly gateway: string | undefined;
  /** The gateway address, if it belongs to the user's own router. */
  readonly userGateway?: string | undefined;
  /** The gateway address is reserved for the hosts, so no container or machine may use it. */
  readonly isReserved: boolean;
  /** The network comes from the configuration, so no update can change it. */
  readonly isConfigured?: boolean;
  /** Containers use the gateway address, which has no chosen owner: a machine that takes it keeps it. */
  readonly mayRecordRouter?: boolean;
  /**
   * The user should choose the owner. With `open`, this host acts as the gateway at an address that the user
   * has named. With `router-seen`, a machine has or had the address.
   */
  readonly choice?: 'open' | 'router-seen' | undefined;
  readonly masquerade: boolean;
  /** The network has `--opt routed`: its containers can reach those of all other routed networks. */
  readonly isRouted: boolean;
  /** This host has no containers on the network and is not its egress host, so it needs no route. */
  readonly isPassive?: boolean;
  /** The packet core routes the network's traffic, but not to this host's kernel. */
  readonly hasNoLink?: boolean;
}

export type GatewayRow = GatewayChange & { readonly op: 'gateway-put' };

export interface Link extends InternalFacts {
  /** The network's index in the packet core. */
  readonly network: number;
  readonly id: string;
  readonly family: 4 | 6;
  readonly subnet: string;
  /** Undefined for a link to a single address. */
  readonly gateway?: string;
  readonly masquerade: boolean;
}

/** What a route to the subnet would collide with. */
export type Obstacle =
  | { readonly kind: 'public' }
  | { readonly kind: 'route'; readonly route: LocalRoute }
  | { readonly kind: 'network'; readonly name: string }
  | { readonly kind: 'host' | 'remote'; readonly ip: string }
  | { readonly kind: 'address' | 'router'; readonly ip: string; readonly device: string };

export interface Refusal extends Link {
  readonly name: string;
  readonly obstacle: Obstacle;
  /** The route is refused only because this host's operator has not named the subnet. */
  readonly isPrecaution: boolean;
}

export interface GatewayPlan {
  /**
   * All rows have `hasEgress: false`. The gateway sets that flag once the subnet's route and rules are
   * installed.
   */
  readonly rows: readonly GatewayRow[];
  readonly links: readonly Link[];
  readonly refused: readonly Refusal[];
}

/**
 * The addresses that this host has or reaches outside the overlay networks, and the state of its host link.
 */
export interface HostFacts {
  readonly routes: readonly LocalRoute[];
  readonly addresses: readonly LocalAddress[];
  /** The underlay addresses of the cluster's hosts. */
  readonly hosts: readonly string[];
  /**
   * The peers of this host's connections, which can include containers. Slow on a host with many connections.
   */
  readonly remoteAddresses: () => readonly string[];
  /** Whether this host's operator has named the subnet. */
  readonly isOwn: (subnet: string) => boolean;
  /**
   * The links of the last plan. Before the first one, these are the routes of an earlier run, which may lack
   * an ID.
   */
  readonly linked: readonly (Pick<Link, 'subnet'> & Partial<Pick<Link, 'id'>>)[];
  /** The subnets that have a route, and the latest of those that have had one since the start. */
  readonly known: ReadonlySet<string>;
}

const PRIVATE = ['10.0.0.0/8', '172.16.0.0/12', '192.168.0.0/16', '100.64.0.0/10', 'fc00::/7'];
/** The kernel's defaults, which overlayd's routes have. */
export const OWN_METRIC = { 4: 0, 6: 1_024 } as const;

export function planGateways(networks: readonly GatewayNetwork[], facts: HostFacts): GatewayPlan {
  const rows: GatewayRow[] = [];
  const links: (Link & { readonly name: string })[] = [];
  const refused: Refusal[] = [];
  let remote: readonly string[] | undefined;
  const host = { ...facts, remoteAddresses: () => (remote ??= facts.remoteAddresses()) };
  // A network that has its route keeps it against a newer one that overlaps it. An internal one needs it
  // least.
  const isNew = ({ id, subnet }: GatewayNetwork): number =>
    Number(!host.linked.some((link) => link.subnet === subnet && (link.id ?? id) === id));
  const rank = (network: GatewayNetwork): number => 2 * isNew(network) + Number(network.isInternal === true);
  for (const network of networks.toSorted((a, b) => rank(a) - rank(b) || a.index - b.index)) {
    const { index, id, name, subnet, gateway: address, isReserved, masquerade, isRouted } = network;
    if (subnet === undefined || address === undefined || !cidrContains(subnet, address)) continue;
    const { isInternal = false, sourcePorts } = network;
    rows.push({
      op: 'gateway-put',
      network: index,
      subnet,
      address,
      isReserved,
      isRouted,
      isInternal,
      hasEgress: false,
    });
    if (network.isPassive === true || network.hasNoLink === true) continue;
    const link = {
      network: index,
      id,
      name,
      family: ipFamily(address),
      subnet,
      gateway: address,
      masquerade,
      isInternal,
      sourcePorts,
    };
    const conflict = conflictOf(link, links, host);
    const obstacle = conflict ?? (host.isOwn(subnet) ? undefined : precautionFor(subnet, host));
    if (obstacle === undefined) links.push(link);
    else refused.push({ ...link, obstacle, isPrecaution: conflict === undefined });
  }
  return { rows, links, refused };
}

/**
 * Finds what keeps the route from working, or what it would cut this host off from. It applies to every
 * subnet.
 */
function conflictOf(
  { subnet, family }: Link,
  others: readonly { readonly name: string; readonly subnet: string }[],
  { routes, addresses, hosts }: HostFacts,
): Obstacle | undefined {
  // The route would take the neighbours on that interface away from the host.
  const address = addresses.find(
    ({ ip, prefixLength = Infinity }) => prefixLength <= lengthOf(subnet) && cidrContains(subnet, ip),
  );
  if (address !== undefined) return { kind: 'address', ip: address.ip, device: address.interfaceName };
  // The tunnel to that host would lead into the overlay, and containers could not reply to the host.
  const host = hosts.find((ip) => cidrContains(subnet, ip));
  if (host !== undefined) return { kind: 'host', ip: host };
  // The kernel would not use overlayd's route.
  const route = routes.find(({ cidr, metric }) => cidr === subnet && metric <= OWN_METRIC[family]);
  if (route !== undefined) return { kind: 'route', route };
  // The reverse path filter would drop the router's ARP requests, unless a narrower route leads to the
  // router.
  for (const { via, device } of routes) {
    if (via === undefined || !cidrContains(subnet, via)) continue;
    if (!narrowerRoutes(subnet, routes).some(({ cidr }) => cidrContains(cidr, via)))
      return { kind: 'router', ip: via, device };
  }
  // All networks share the host link, so only the address tells the packet core which network a packet is
  // for.
  const other = others.find((each) => cidrsOverlap(subnet, each.subnet));
  return other && { kind: 'network', name: other.name };
}

/**
 * Any member can define a network. These reasons keep such a definition from diverting this host's traffic.
 */
function precautionFor(subnet: string, host: HostFacts): Obstacle | undefined {
  // The host's connections to these Internet addresses would go to containers.
  if (!PRIVATE.some((range) => cidrWithin(subnet, range))) return { kind: 'public' };
  // The subnet contains one of the host's LANs or bridges, whose packets the subnet's NAT rule would rewrite.
  const address = host.addresses.find(({ ip }) => cidrContains(subnet, ip));
  if (address !== undefined) return { kind: 'address', ip: address.ip, device: address.interfaceName };
  // That route has a higher metric, and would lose all of its traffic.
  const route = host.routes.find(({ cidr, isReject }) => cidr === subnet && !isReject);
  if (route !== undefined) return { kind: 'route', route };
  // The host would lose a name server or an open connection. Once the subnet has had its route, such peers
  // are containers.
  if (host.known.has(subnet)) return undefined;
  const narrower = narrowerRoutes(subnet, host.routes);
  const ip = host
    .remoteAddresses()
    .find((each) => cidrContains(subnet, each) && !narrower.some(({ cidr }) => cidrContains(cidr, each)));
  return ip === undefined ? undefined : { kind: 'remote', ip };
}

/** Leaves out the links of internal networks, which provide no outbound access, DNS or published ports. */
export function outbound<T extends InternalFacts>(links: readonly T[]): T[] {
  return links.filter(({ isInternal }) => isInternal !== true);
}

/** The routes that keep a part of the subnet from the host link. */
export function narrowerRoutes(subnet: string, routes: readonly LocalRoute[]): LocalRoute[] {
  const length = lengthOf(subnet);
  return routes.filter(({ cidr }) => lengthOf(cidr) > length && cidrsOverlap(cidr, subnet));
}
