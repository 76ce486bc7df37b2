/**
 * Decides which networks get a gateway row in the packet core, and which of them also get a route through the host
 * link. A subnet gets no route if it is public, or overlaps addresses that this host already uses. The decision is a
 * pure function.
 */
import { cidrsOverlap, parsePrefix } from '../../../proto/networks/cidr.ts';
import { ipFamily } from '../../platform/config/address.ts';
import type { GatewayChange } from '../../datapath/dataplane/dataplane.ts';
import type { LocalRoute } from '../networks/local-routes.ts';

/** One address family of a network that this host is attached to, or whose records it reads. */
export interface GatewayNetwork {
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
  readonly masquerade: boolean;
  /** The network has `--opt routed`: its containers can reach those of all other routed networks. */
  readonly isRouted: boolean;
  /** This host only reads the network's records and has no containers on it, so it needs no route. */
  readonly isPassive?: boolean;
  /** The packet core routes the network's traffic, but not to this host's kernel. */
  readonly hasNoLink?: boolean;
}

export type GatewayRow = GatewayChange & { readonly op: 'gateway-put' };

export interface Link {
  /** The network's index in the packet core. */
  readonly network: number;
  readonly id: string;
  readonly family: 4 | 6;
  readonly subnet: string;
  /** Undefined for a link to a single address. */
  readonly gateway?: string;
  readonly masquerade: boolean;
}

export interface GatewayPlan {
  /** All rows have `hasEgress: false`. The gateway sets that flag once the subnet's route and rules are installed. */
  readonly rows: readonly GatewayRow[];
  readonly links: readonly Link[];
  readonly refused: readonly { readonly network: string; readonly subnet: string; readonly by: string }[];
}

/** The addresses that this host reaches outside the overlay networks. */
export interface Reachable {
  readonly routes: readonly LocalRoute[];
  /** The underlay addresses of the other hosts. */
  readonly hosts: readonly string[];
  /** The peers of this host's connections, which can include containers. Slow on a host with many connections. */
  readonly remoteAddresses: () => readonly string[];
}

/**
 * Only private subnets get a route. Otherwise anyone who can define a network could divert this host's traffic to any
 * address.
 */
const PRIVATE = ['10.0.0.0/8', '172.16.0.0/12', '192.168.0.0/16', '100.64.0.0/10', 'fc00::/7'];

/**
 * `linked` lists the subnets that have a route now; they win over newer networks that overlap them. `known` also lists
 * those that had a route earlier. A connection into a known subnet is no conflict, because its peer is a container.
 */
export function planGateways(
  networks: readonly GatewayNetwork[],
  { routes, hosts, remoteAddresses }: Reachable,
  linked: ReadonlySet<string>,
  known: ReadonlySet<string> = linked,
): GatewayPlan {
  const rows: GatewayRow[] = [];
  const links: Link[] = [];
  const refused: { network: string; subnet: string; by: string }[] = [];
  const isLinked = ({ subnet = '' }: GatewayNetwork): boolean => linked.has(subnet);
  const taken = networks.flatMap(({ gateway, subnet, name, hasNoLink }) =>
    (gateway === undefined || hasNoLink === true) && subnet !== undefined
      ? [{ subnet, by: `network "${name}"` }]
      : [],
  );
  for (const { cidr, device } of routes)
    taken.push({ subnet: cidr, by: `${cidr}, which this host reaches through ${device}` });
  for (const ip of hosts) taken.push({ subnet: hostRoute(ip), by: `the address ${ip} of another host` });
  const order = [...networks].sort((a, b) => Number(isLinked(b)) - Number(isLinked(a)) || a.index - b.index);
  let remote: readonly string[] | undefined;
  for (const network of order) {
    const { index, id, name, subnet, gateway: address, isReserved, masquerade, isRouted } = network;
    if (subnet === undefined || address === undefined || !cidrsOverlap(subnet, hostRoute(address))) continue;
    rows.push({ op: 'gateway-put', network: index, subnet, address, isReserved, isRouted, hasEgress: false });
    if (network.isPassive === true || network.hasNoLink === true) continue;
    const remoteIp = known.has(subnet)
      ? undefined
      : (remote ??= remoteAddresses()).find((ip) => cidrsOverlap(subnet, hostRoute(ip)));
    const by = isPrivate(subnet)
      ? (taken.find((each) => cidrsOverlap(subnet, each.subnet))?.by ??
        (remoteIp && `${remoteIp}, which this host communicates with`))
      : 'public addresses';
    taken.push({ subnet, by: `network "${name}"` });
    if (by === undefined)
      links.push({ network: index, id, family: ipFamily(address), subnet, gateway: address, masquerade });
    else refused.push({ network: name, subnet, by });
  }
  return { rows, links, refused };
}

export function hostRoute(ip: string): string {
  return `${ip}/${ipFamily(ip) === 4 ? 32 : 128}`;
}

function isPrivate(subnet: string): boolean {
  const length = (cidr: string): number => parsePrefix(cidr)?.length ?? 0;
  return PRIVATE.some((range) => cidrsOverlap(range, subnet) && length(subnet) >= length(range));
}
