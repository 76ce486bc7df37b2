/**
 * Sets up the replacement of a deleted interface as Docker sets up the original. Docker finds the interface
 * by its name when the container leaves the network, and does not notice the replacement.
 */
import { lengthOf } from '../../../../proto/prefix.ts';
import { OverlaydError } from '../../../platform/base/errors.ts';
import { ipFamily } from '../../../platform/config/address.ts';
import type { RemoteInterfaces } from '../../../platform/io/netlink/remote-interfaces.ts';
import { DEFAULT_ROUTES } from '../../../platform/io/netlink/rtnetlink.ts';
import { placeInterface } from '../../../overlay/endpoints/container-end.ts';
import type { Endpoint } from '../../../overlay/endpoints/endpoint.ts';
import type { InterfaceConfig } from '../../../overlay/endpoints/interface-config.ts';
import { subnetOf } from '../../../overlay/networks/host-gateway.ts';
import type { NetworkDefinition } from '../../../overlay/networks/interface.ts';

/** The kernel then chooses its default metric, as it does for Docker's routes. */
const METRIC = 0;

/** Throws OverlaydError. */
export function setUpLikeDocker(
  interfaces: RemoteInterfaces,
  endpoint: Endpoint,
  network: NetworkDefinition | undefined,
  { gateways, routes }: InterfaceConfig,
): void {
  const link = placeInterface(
    interfaces,
    endpoint,
    endpoint.interfaceName ?? endpoint.wantedName ?? firstFreeName(interfaces, endpoint),
  );
  if (link === undefined) throw new OverlaydError('OVL_LINK', 'the new interface has disappeared');
  for (const ip of endpoint.ips) {
    const subnet = network && subnetOf(network, ipFamily(ip));
    if (subnet === undefined) throw new OverlaydError('OVL_LINK', `the network has no subnet for ${ip}`);
    interfaces.addAddress(link, `${ip}/${lengthOf(subnet)}`);
  }
  for (const to of routes) interfaces.addRoute(link, { to }, METRIC);
  for (const family of [4, 6] as const) {
    const via = gateways[family];
    // Docker gives a container one default route. If that still exists, it belongs to another network.
    if (via !== undefined && !interfaces.hasDefaultRoute(family))
      interfaces.addRoute(link, { to: DEFAULT_ROUTES[family], via }, METRIC);
  }
}

/** The name for an interface that was deleted before overlayd had read its name. */
function firstFreeName(interfaces: RemoteInterfaces, { interfacePrefix = 'eth' }: Endpoint): string {
  const taken = new Set(interfaces.list().map(({ name }) => name));
  let number = 0;
  while (taken.has(`${interfacePrefix}${number}`)) number++;
  return `${interfacePrefix}${number}`;
}
