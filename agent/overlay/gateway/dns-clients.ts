/** Decides which endpoints get DNS at their gateway address, and reports those that ask for it in vain. */
import { limited } from '../../platform/base/finding.ts';
import type { Finding } from '../../platform/base/finding.ts';
import { cidrContains } from '../../platform/config/address.ts';
import type { Endpoint } from '../endpoints/endpoint.ts';
import type { Cause } from './causes.ts';
import type { Link } from './plan.ts';

/** An address from which an endpoint sends DNS queries to its gateway. */
export interface DnsClient {
  readonly endpoint: string;
  readonly ip: string;
  readonly gateway: string;
}

/** The addresses from which an endpoint may send DNS queries to its gateway; none unless it asks for that and is attached. */
export function dnsSourcesOf(endpoint: Endpoint | undefined): readonly string[] {
  if (endpoint?.hasGatewayDns !== true || endpoint.netns === undefined) return [];
  return [...endpoint.ips, ...(endpoint.floating ?? [])];
}

/** The links are matched by network, because an endpoint on a network without a link can have an address in a linked subnet. */
export function dnsClients(endpoints: readonly Endpoint[], links: readonly Link[]): DnsClient[] {
  return links.flatMap(({ id, subnet, gateway }) => {
    if (gateway === undefined) return [];
    return endpoints
      .filter(({ network }) => network === id)
      .flatMap((endpoint) => dnsSourcesOf(endpoint).map((ip) => ({ endpoint: endpoint.id, ip, gateway })))
      .filter(({ ip }) => cidrContains(subnet, ip));
  });
}

/** One gateway is enough for a container, because its resolver knows the names on all networks of the container. */
export function noDnsFindings(
  endpoints: readonly Endpoint[],
  whyNoGateway: (network: string) => Cause | undefined,
): Finding[] {
  const asking = endpoints.filter((endpoint) => dnsSourcesOf(endpoint).length > 0);
  const causes = new Map(
    [...new Set(asking.map(({ network }) => network))].map((id) => [id, whyNoGateway(id)]),
  );
  const served = new Set(asking.filter(({ network }) => !causes.get(network)).map(({ netns }) => netns));
  const findings = [...causes].flatMap(([id, cause]): Finding[] => {
    const count = asking.filter(({ network, netns }) => network === id && !served.has(netns)).length;
    if (cause === undefined || count === 0) return [];
    return [
      {
        check: 'names',
        severity: 'info',
        what: `containers cannot resolve the names of other containers (${count} affected): overlayd answers their DNS queries at the gateway address, but ${cause.why}`,
        cure: 'Also connect the containers to a network for which this host is the gateway, or use addresses instead of names.',
      },
    ];
  });
  return limited(findings);
}
