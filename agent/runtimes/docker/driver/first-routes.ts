/**
 * Chooses the routes to a network's named prefixes that Docker gives a container before its process starts.
 * overlayd can replace them by routing rules (agent/overlay/gateway/source-routing.ts) only after the start.
 *
 * Docker fails the start if a route is given twice, or overlaps the subnet of a further interface. Such a
 * prefix has to wait for its rule.
 */
import { addressOf, cidrsOverlap } from '../../../../proto/prefix.ts';
import { ipFamily } from '../../../platform/config/address.ts';
import { rtnetlink } from '../../../platform/io/netlink/rtnetlink.ts';
import type { InterfaceConfig } from '../../../overlay/endpoints/interface-config.ts';
import { egressRoutes } from '../../../overlay/networks/egress-via.ts';
import { listSubnets } from '../../../overlay/networks/host-gateway.ts';
import type { Networks } from '../../../overlay/networks/interface.ts';

/** `attached` has the IDs of the container's other overlay networks. Throws OverlaydError. */
export function firstRoutes(
  { prefixes, gateways }: InterfaceConfig,
  attached: readonly string[],
  networks: Pick<Networks, 'find' | 'list'>,
): { to: string; via: string }[] {
  if (prefixes.length === 0) return [];

  const given = attached.flatMap((id) => egressRoutes(networks.find(id)?.labels));
  // This host has an address in the subnet of each bridge, and usually in that of a macvlan network.
  const subnets = [...networks.list().flatMap(listSubnets), ...rtnetlink.localCidrs()];

  return prefixes.flatMap((to) => {
    const via = gateways[ipFamily(addressOf(to))];
    const isRefused =
      given.some(({ destination }) => destination === to) ||
      subnets.some((subnet) => cidrsOverlap(to, subnet));
    return via === undefined || isRefused ? [] : { to, via };
  });
}
