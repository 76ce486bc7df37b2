/**
 * Divides the published ports of a container between two networks, when one provides its IPv4 gateway and
 * another its IPv6 gateway.
 *
 * Docker 28 and later then ask the drivers of both networks to publish all ports, and do not say which
 * gateway an endpoint is (moby, libnetwork/drivers/remote/driver.go). Their only hint is the option
 * `no_proxy_6to4`. Docker 29 sets it for the IPv4 gateway, and omits the call for an endpoint whose own role
 * has not changed. So the container's route and its other endpoints decide too.
 */
import { ipFamily } from '../../platform/config/address.ts';
import { FAR_AWAY } from '../../platform/config/underlay.ts';
import type { Endpoint, PortMapping } from '../endpoints/endpoint.ts';
import { close } from '../../platform/io/libc.ts';
import { lookUpRoute } from '../../platform/io/netlink/route-lookup.ts';
import { openOnce } from '../../platform/io/sockets/socket-source.ts';
import { ALL_ADDRESSES } from './reserve.ts';

export interface GatewayFacts {
  /** Docker has set `no_proxy_6to4`. */
  readonly isSplit: boolean;
  /** Another endpoint through which Docker has published the container's ports. */
  readonly other: Endpoint | undefined;
  /** The source address of the container's IPv4 default route, if known. */
  readonly ipv4Source: string | undefined;
}

/**
 * Returns the only address family for which the endpoint publishes ports, or undefined if it publishes them
 * for both.
 */
export function publishedFamily(
  endpoint: Endpoint,
  { isSplit, other, ipv4Source }: GatewayFacts,
): 4 | 6 | undefined {
  if (!hasFamily(endpoint, 6)) return isSplit ? 4 : undefined;
  const isIpv4Elsewhere =
    (ipv4Source !== undefined && !endpoint.ips.includes(ipv4Source)) ||
    (other !== undefined && hasFamily(other, 4) && other.publishedFamily !== 6);
  if (isIpv4Elsewhere) return 6;
  if (!isSplit) return undefined;
  return hasFamily(endpoint, 4) ? 4 : 6;
}

export function hasFamily({ ips }: Endpoint, family: 4 | 6): boolean {
  return ips.some((ip) => ipFamily(ip) === family);
}

/** Restricts the ports to host addresses of one family. An undefined family keeps all ports. */
export function inFamily<T extends { readonly hostIp?: string | undefined }>(
  ports: readonly T[],
  family: 4 | 6 | undefined,
): T[] {
  if (family === undefined) return [...ports];
  return ports.flatMap((port) => {
    if (port.hostIp === undefined) return { ...port, hostIp: ALL_ADDRESSES[family] };
    return ipFamily(port.hostIp) === family ? port : [];
  });
}

/** Keeps the host ports that were chosen when the endpoint's ports were first published. */
export function withChosenPorts(
  ports: readonly PortMapping[],
  { published = [] }: Pick<Endpoint, 'published'>,
): PortMapping[] {
  const isFixed = ({ hostPort, hostPortEnd }: PortMapping): boolean =>
    hostPort !== 0 && hostPort === hostPortEnd;
  const fixed = new Set(ports.filter(isFixed).map(({ protocol, hostPort }) => `${protocol} ${hostPort}`));
  const chosen = published.filter(({ protocol, hostPort }) => !fixed.has(`${protocol} ${hostPort}`));
  return ports.map((mapping) => {
    if (isFixed(mapping)) return mapping;
    const at = chosen.findIndex(
      ({ protocol, port }) => protocol === mapping.protocol && port === mapping.port,
    );
    const [before] = at < 0 ? [] : chosen.splice(at, 1);
    return before === undefined
      ? mapping
      : { ...mapping, hostPort: before.hostPort, hostPortEnd: before.hostPort };
  });
}

/**
 * Returns the source address of the container's route to `to`, or of its IPv4 default route. Returns
 * undefined if it has none, or if its namespace does not exist yet, as on Docker 20.10.
 */
export async function routeSourceIn(
  namespace: string,
  to: string = FAR_AWAY[4],
): Promise<string | undefined> {
  const [netlink] = await openOnce(namespace, 'routes').catch(() => []);
  if (netlink === undefined) return undefined;
  try {
    return lookUpRoute({ to }, netlink)?.source;
  } finally {
    close(netlink);
  }
}
