/** Decides the gateways, routes, DNS servers and MTU of a container's interface. */
import { formerPrefix } from '../../../proto/services/former-range.ts';
import { ipFamily } from '../../platform/config/address.ts';
import { prefixesOf } from '../networks/egress-via.ts';
import { gatewayFor } from '../networks/host-gateway.ts';
import type { NetworkDefinition } from '../networks/interface.ts';
import type { Endpoint } from './endpoint.ts';

export interface InterfaceConfig {
  /** The default gateway of each address family that has one. */
  readonly gateways: { readonly 4: string | undefined; readonly 6: string | undefined };
  /** Until 0.10.0: the on-link routes that 0.8.0 has given the container, which a new interface needs. */
  readonly routes: readonly string[];
  /** The named prefixes that the container reaches via the network's gateway and another host. */
  readonly prefixes: readonly string[];
  /** The gateway addresses at which this host answers the container's DNS queries, IPv4 first. */
  readonly dnsServers: readonly string[];
  /** The network's MTU, which the TAP already has unless the underlay requires a smaller one. */
  readonly mtu: number | undefined;
}

/**
 * `egress`: the address families for which this host is the gateway; undefined if the container gets no
 * gateway. `self` is the name of this host.
 */
export function interfaceConfig(
  { ips, servicesVni, hasGatewayDns }: Endpoint,
  network: NetworkDefinition | undefined,
  egress: readonly (4 | 6)[] | undefined,
  self: string,
): InterfaceConfig {
  const families = new Set(ips.map(ipFamily));
  const gateway = (family: 4 | 6): string | undefined =>
    families.has(family) ? network && egress && gatewayFor(network, family, egress) : undefined;
  const dnsFamilies = ([4, 6] as const).filter((family) => hasGatewayDns && egress?.includes(family));
  return {
    gateways: { 4: gateway(4), 6: gateway(6) },
    routes:
      servicesVni === undefined ? [] : Array.from(families, (family) => formerPrefix(servicesVni, family)),
    prefixes: prefixesOf(network?.labels, self),
    dnsServers: dnsFamilies.flatMap((family) => gateway(family) ?? []),
    mtu: network?.mtu,
  };
}
