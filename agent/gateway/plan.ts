/** Which networks have a gateway here, and which of them a link to this host. A pure function of what is there. */
import { cidrsOverlap, parsePrefix } from '../../proto/networks/cidr.ts';
import { ipFamily } from '../config/address.ts';
import type { GatewayChange } from '../dataplane/dataplane.ts';
import type { LocalRoute } from '../networks/local-routes.ts';

/** A network that this host takes part in or reads, with its subnet of one address family. */
export interface GatewayNetwork {
  readonly index: number;
  readonly id: string;
  readonly name: string;
  /** CIDR. */
  readonly subnet: string | undefined;
  /** Undefined: this host never answers for a gateway address. */
  readonly gateway: string | undefined;
  /** The gateway address if the user's own router has it, or is meant to. */
  readonly userGateway?: string | undefined;
  /** Nobody but us may have the gateway's address. */
  readonly isReserved: boolean;
  readonly masquerade: boolean;
  /** Its containers reach those of all others that are. */
  readonly isRouted: boolean;
  /** This host only reads it, so no container here needs a link. */
  readonly isPassive?: boolean;
  /** The packet core routes for the network, but not to this host. */
  readonly hasNoLink?: boolean;
}

export type GatewayRow = GatewayChange & { readonly op: 'gateway-put' };

export interface Link {
  /** Its index. */
  readonly network: number;
  readonly id: string;
  readonly family: 4 | 6;
  readonly subnet: string;
  /** Undefined for a link to a single address. */
  readonly gateway?: string;
  readonly masquerade: boolean;
}

export interface Wanted {
  /** Each without an exit, which it gets when its link stands. */
  readonly rows: readonly GatewayRow[];
  readonly links: readonly Link[];
  readonly refused: readonly { readonly network: string; readonly subnet: string; readonly by: string }[];
}

/** What this host reaches without any network of ours. */
export interface Reached {
  readonly routes: readonly LocalRoute[];
  /** Other hosts of the cluster. */
  readonly hosts: readonly string[];
  /** Whom it talks to now. Containers of networks that have a link are among them. Slow on a host with many connections. */
  readonly contacts: () => readonly string[];
}

/** Else whoever defines a network could have this host's traffic to anywhere. */
const PRIVATE = ['10.0.0.0/8', '172.16.0.0/12', '192.168.0.0/16', '100.64.0.0/10', 'fc00::/7'];

/**
 * `linked`: subnets that have a link now, which they keep before newer ones. `known`: those that had one before, too: whom the host talks
 * to there are containers, of other hosts as well.
 */
export function wantedGateways(
  networks: readonly GatewayNetwork[],
  { routes, hosts, contacts }: Reached,
  linked: ReadonlySet<string>,
  known: ReadonlySet<string> = linked,
): Wanted {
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
  let talking: readonly string[] | undefined;
  for (const network of order) {
    const { index, id, name, subnet, gateway: address, isReserved, masquerade, isRouted } = network;
    if (subnet === undefined || address === undefined || !cidrsOverlap(subnet, hostRoute(address))) continue;
    rows.push({ op: 'gateway-put', network: index, subnet, address, isReserved, isRouted, hasExit: false });
    if (network.isPassive === true || network.hasNoLink === true) continue;
    const talksTo = known.has(subnet)
      ? undefined
      : (talking ??= contacts()).find((ip) => cidrsOverlap(subnet, hostRoute(ip)));
    const by = isPrivate(subnet)
      ? (taken.find((each) => cidrsOverlap(subnet, each.subnet))?.by ??
        (talksTo && `${talksTo}, which this host talks to`))
      : 'public addresses';
    taken.push({ subnet, by: `network "${name}"` });
    if (by === undefined)
      links.push({ network: index, id, family: ipFamily(address), subnet, gateway: address, masquerade });
    else refused.push({ network: name, subnet, by });
  }
  return { rows, links, refused };
}

function hostRoute(ip: string): string {
  return `${ip}/${ipFamily(ip) === 4 ? 32 : 128}`;
}

function isPrivate(subnet: string): boolean {
  const length = (cidr: string): number => parsePrefix(cidr)?.length ?? 0;
  return PRIVATE.some((range) => cidrsOverlap(range, subnet) && length(subnet) >= length(range));
}
