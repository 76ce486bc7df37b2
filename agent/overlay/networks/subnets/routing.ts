/**
 * Decides which networks are routed to each other, and which of them a host tracks in order to reach their
 * containers. The functions are pure and use only what all hosts know.
 *
 * If two networks overlap, only the older one is routed, so packets take the same path on all hosts.
 * Encrypted networks are routed only to encrypted ones, so that their traffic never continues unencrypted.
 */
import { subnetsOf, originOf } from '../../../../proto/networks/resolve.ts';
import type { HostUse, NetworkResolution, ResolvedNetwork } from '../../../../proto/networks/resolve.ts';
import { SubnetTree } from '../../../../proto/networks/subnet-tree.ts';
import { optionOf } from '../options.ts';
import { recreation } from './route-overlaps.ts';

export interface Routing {
  /** The routed networks, oldest first. */
  readonly networks: readonly ResolvedNetwork[];
  /** The networks that have `--opt routed` but are not routed, because they overlap an older one. */
  readonly refused: readonly RefusedRouting[];
}

export interface RefusedRouting {
  readonly network: ResolvedNetwork;
  readonly by: ResolvedNetwork;
}

export interface TrackedSelection {
  readonly tracked: readonly ResolvedNetwork[];
  /** The networks that are not tracked, because they would exceed a limit. */
  readonly untracked: readonly ResolvedNetwork[];
}

/**
 * The limit of tracked endpoints. With two addresses each they fill half of the core's neighbour table, and
 * attached networks get the rest.
 */
export const TRACKED_ENDPOINTS_MAX = 32_768;
/**
 * A network is added only below this share of the limit, so that the network is not added and dropped with
 * every container.
 */
export const ENTRY_SHARE = 0.9;

export function routingOf({ networks }: Pick<NetworkResolution, 'networks'>): Routing {
  const subnets = new SubnetTree<ResolvedNetwork>();
  const routed: ResolvedNetwork[] = [];
  const refused: RefusedRouting[] = [];
  const wanted = networks.filter((network) => optionOf(originOf(network) ?? {}, 'routed'));
  for (const network of wanted.sort(olderFirst)) {
    const { ipv4, ipv6 } = subnetsOf(network.value);
    const own = [ipv4, ipv6].filter((subnet) => subnet !== undefined);
    const by = own.map((subnet) => subnets.firstOverlapping(subnet)).find((other) => other !== undefined);
    if (by === undefined) {
      routed.push(network);
      for (const subnet of own) subnets.add(subnet, network);
    } else refused.push({ network, by });
  }
  return { networks: routed, refused };
}

/**
 * Selects at most `networksMax` networks that this host tracks without being attached to them. `attachedIds`
 * has the IDs of the attached networks, and `trackedIds` those that are tracked already. The networks in
 * `first` are wanted even if no attached network is routed to them.
 */
export function selectTracked(
  { networks }: Routing,
  attachedIds: ReadonlySet<string>,
  trackedIds: ReadonlySet<string>,
  uses: readonly Pick<HostUse, 'id' | 'endpoints'>[],
  networksMax: number,
  first: readonly ResolvedNetwork[] = [],
): TrackedSelection {
  const isEncrypted = ({ value }: ResolvedNetwork): boolean => value.encrypted;
  const encryptionStates = new Set(networks.filter(({ id }) => attachedIds.has(id)).map(isEncrypted));
  const tracked: ResolvedNetwork[] = [];
  const untracked: ResolvedNetwork[] = [];
  const routed = networks.filter((network) => encryptionStates.has(isEncrypted(network)));
  const wanted = [...new Set([...first, ...routed])].filter(({ id }) => !attachedIds.has(id));
  if (wanted.length === 0) return { tracked, untracked };
  const counts = new Map<string, number>();
  for (const { id = '', endpoints } of uses) counts.set(id, (counts.get(id) ?? 0) + endpoints);
  let endpoints = 0;
  for (const network of wanted) {
    const { id, aliases, value } = network;
    // The data path has one network for each VNI, and two networks in a conflict may share theirs.
    if (tracked.some((other) => other.value.vni === value.vni)) continue;
    const more = [id, ...aliases].reduce((sum, known) => sum + (counts.get(known) ?? 0), endpoints);
    const most = TRACKED_ENDPOINTS_MAX * (trackedIds.has(id) ? 1 : ENTRY_SHARE);
    if (tracked.length >= networksMax || more > most) untracked.push(network);
    else {
      tracked.push(network);
      endpoints = more;
    }
  }
  return { tracked, untracked };
}

export function describeRefused({ network, by }: RefusedRouting): { message: string; hint: string } {
  const { name, subnet, made } = network.value;
  const subnets = [subnet, made?.subnet6 ?? ''].filter((each) => each !== '').join(', ');
  return {
    message: `network "${name}" (${subnets}) is not routed to others: it overlaps the older network "${by.value.name}"`,
    hint: `If it needs no routing, run "overlayd networks update ${name} --opt routed=false". Otherwise ${recreation(name, 'another subnet')}`,
  };
}

/** A configured network has no date, and counts as the oldest. */
export function olderFirst(a: ResolvedNetwork, b: ResolvedNetwork): number {
  const [first, second] = [originOf(a) ?? { hlc: 0n, id: a.id }, originOf(b) ?? { hlc: 0n, id: b.id }];
  if (first.hlc !== second.hlc) return first.hlc < second.hlc ? -1 : 1;
  return first.id < second.id ? -1 : 1;
}
