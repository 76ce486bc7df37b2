/** Decides which endpoints get DNS at their gateway address, and reports those that ask for it in vain. */
import { cidrContains } from '../../../proto/prefix.ts';
import { limited } from '../../platform/base/findings/finding.ts';
import type { Finding } from '../../platform/base/findings/finding.ts';
import type { Endpoint } from '../endpoints/endpoint.ts';
import type { Cause } from './causes.ts';
import type { Link } from './plan.ts';

/** An address from which an endpoint sends DNS queries to its gateway. */
export interface DnsClient {
  readonly endpoint: string;
  readonly ip: string;
  readonly gateway: string;
}

/**
 * The addresses from which an endpoint may send DNS queries to its gateway; none unless it asks for that and
 * is attached.
 */
export function dnsSourcesOf(endpoint: Endpoint | undefined): readonly string[] {
  if (endpoint?.hasGatewayDns !== true || endpoint.netns === undefined) return [];
  return [...endpoint.ips, ...(endpoint.floating ?? [])];
}

/**
 * The clients of one address family. An update examines only the endpoints that have changed, unless the
 * links have changed.
 */
export class DnsClients {
  readonly #byEndpoint = new Map<string, readonly DnsClient[]>();
  readonly #byIp = new Map<string, readonly DnsClient[]>();
  /** The endpoints that have changed since the last update; undefined for a removed one. */
  readonly #changed = new Map<string, Endpoint | undefined>();
  /** The links of the last update, as JSON. */
  #links = '';

  get size(): number {
    return this.#byIp.size;
  }

  list(): DnsClient[] {
    return Array.from(this.#byIp.keys(), (ip) => this.#ownerOf(ip)!);
  }

  note(id: string, endpoint: Endpoint | undefined): void {
    if (endpoint === undefined && !this.#byEndpoint.has(id)) this.#changed.delete(id);
    else this.#changed.set(id, endpoint);
  }

  /**
   * Returns the difference from the last update. Apply `removed` first, because an address may have changed
   * its owner.
   */
  update(
    links: readonly Link[],
    allEndpoints: () => readonly Endpoint[],
  ): Record<'added' | 'removed', DnsClient[]> {
    const text = JSON.stringify(links);
    if (text !== this.#links) for (const endpoint of allEndpoints()) this.note(endpoint.id, endpoint);
    this.#links = text;
    const before = new Map<string, DnsClient | undefined>();
    for (const [id, endpoint] of this.#changed)
      this.#replace(id, endpoint ? clientsOf(endpoint, links) : [], before);
    this.#changed.clear();
    const changed = [...before].filter(
      ([ip, client]) => JSON.stringify(client) !== JSON.stringify(this.#ownerOf(ip)),
    );
    return {
      added: changed.flatMap(([ip]) => this.#ownerOf(ip) ?? []),
      removed: changed.flatMap(([, client]) => client ?? []),
    };
  }

  /**
   * Sets the clients of one endpoint. `before` collects the former owner of each address that is affected.
   */
  #replace(id: string, clients: readonly DnsClient[], before: Map<string, DnsClient | undefined>): void {
    for (const ip of new Set([...(this.#byEndpoint.get(id) ?? []), ...clients].map((client) => client.ip))) {
      if (!before.has(ip)) before.set(ip, this.#ownerOf(ip));
      const others = this.#byIp.get(ip)?.filter(({ endpoint }) => endpoint !== id) ?? [];
      setOrDelete(this.#byIp, ip, [...others, ...clients.filter((client) => client.ip === ip)]);
    }
    setOrDelete(this.#byEndpoint, id, clients);
  }

  /** Two endpoints can have one address while it moves between them. */
  #ownerOf(ip: string): DnsClient | undefined {
    return this.#byIp.get(ip)?.at(-1);
  }
}

function setOrDelete(
  lists: Map<string, readonly DnsClient[]>,
  key: string,
  list: readonly DnsClient[],
): void {
  if (list.length > 0) lists.set(key, list);
  else lists.delete(key);
}

/**
 * The links are matched by network, because an endpoint on a network without a link can have an address in a
 * linked subnet.
 */
function clientsOf(endpoint: Endpoint, links: readonly Link[]): DnsClient[] {
  return links.flatMap(({ id, subnet, gateway }) => {
    if (gateway === undefined || id !== endpoint.network) return [];
    const ips = dnsSourcesOf(endpoint).filter((ip) => cidrContains(subnet, ip));
    return ips.map((ip) => ({ endpoint: endpoint.id, ip, gateway }));
  });
}

/**
 * One gateway is enough for a container, because its resolver knows the names on all networks of the
 * container.
 */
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
