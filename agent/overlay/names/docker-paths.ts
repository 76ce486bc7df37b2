/**
 * Chooses the path of the queries that a Docker container may send for any name.
 *
 * Docker's resolver forwards them from inside the container, except that version 28 and later ask the host's
 * servers from the host. They then meet the container's outbound rules, and follow its egress hosts. So on a
 * network with either, overlayd asks the host's servers itself, which may answer only the host's address.
 * Other servers keep Docker's path, because they may be behind an egress host, and get a built-in rule.
 */
import { isStandardQuery } from '../../../proto/names/forwarding.ts';
import { lookUpName, reverseAddressOf } from '../../../proto/names/lookup.ts';
import type { NamedNetwork } from '../../../proto/names/lookup.ts';
import { DNS_PORT, readQuestion } from '../../../proto/names/message.ts';
import { judgeName } from '../../../proto/policy/dns-rules.ts';
import { isPublic } from '../../../proto/policy/internet.ts';
import { coversPort, hasPeer } from '../../../proto/policy/match.ts';
import { cidrContains } from '../../../proto/prefix.ts';
import type { Finding } from '../../platform/base/findings/finding.ts';
import { rtnetlink } from '../../platform/io/netlink/rtnetlink.ts';
import { nameOf } from '../endpoints/endpoint.ts';
import { egressRoutes, isNamedPrefix, prefixesOf } from '../networks/egress-via.ts';
import type { PolicedEndpoint, PolicyEnforcer } from '../policy/interface.ts';
import { daemonConfigOf, reachableServers } from './docker-servers.ts';
import type { DockerServers } from './docker-servers.ts';
import { SERVERS_MAX } from '../../platform/io/host-servers.ts';
import type { HostServers } from '../../platform/io/host-servers.ts';
import type { Interception } from './interception.ts';

export interface DockerPathsOptions {
  /** The name of this host. */
  readonly self: string;
  readonly policy: Pick<PolicyEnforcer, 'members' | 'allowDnsServers'>;
  /** The endpoints in a network namespace, on networks of any mode. */
  readonly endpointsIn: (netns: string) => readonly PolicedEndpoint[];
  /** Whether this host gives the network with this ID outbound access. */
  readonly hasOutboundAccess: (network: string) => boolean;
  readonly dockerServers: Pick<DockerServers, 'of'>;
  readonly hostServers: Pick<HostServers, 'current' | 'all'>;
}

type Client = Pick<Interception, 'netns' | 'container'>;

export class DockerPaths {
  readonly #options: DockerPathsOptions;

  constructor(options: DockerPathsOptions) {
    this.#options = options;
  }

  /** The DNS servers that Docker's resolver asks for a container. Empty if these are the host's. */
  serversOf(client: Client): readonly string[] {
    return client.container?.dnsServers ?? this.#configuredServers(client);
  }

  /** Whether the host forwards a query that policy allows, in place of Docker's resolver. */
  leavesFromHost(client: Client, query: Uint8Array, networks: () => readonly NamedNetwork[]): boolean {
    if (!this.#needsHost(client)) return false;

    const question = readQuestion(query);
    if (typeof question === 'string' || !isStandardQuery(query)) return false;
    return client.container?.hasOtherNetworks !== true || !mayDockerKnow(question.name, networks());
  }

  /** Call when the container or its policy has changed. */
  allowServers(client: Client): void {
    const endpoints = this.#options.endpointsIn(client.netns);
    const isOpen = client.container !== undefined && listsResolveAll(endpoints);
    const servers = isOpen ? this.serversOf(client).slice(0, SERVERS_MAX) : [];

    for (const { endpoint } of endpoints) this.#options.policy.allowDnsServers(endpoint.id, servers);
  }

  /** The host sends the queries for `dns:` rules, and cannot use an egress host. */
  findings(client: Client): Finding[] {
    const { self, endpointsIn } = this.#options;
    const endpoints = endpointsIn(client.netns);
    const withRule = endpoints.find(({ dns }) => dns !== undefined && dns.sets.size > 0);
    const prefixes = endpoints.flatMap(({ network }) => prefixesOf(network.labels, self));
    if (withRule === undefined || prefixes.length === 0) return [];

    const servers = this.serversOf(client);
    const isOnLan = (ip: string): boolean => rtnetlink.localCidrs().some((cidr) => cidrContains(cidr, ip));
    const isBehindEgressHost = (ip: string): boolean =>
      !isPublic(ip) && !isOnLan(ip) && prefixes.some((prefix) => cidrContains(prefix, ip));
    if (servers.length === 0 || !servers.every(isBehindEgressHost)) return [];

    return [
      {
        check: 'names',
        severity: 'warn',
        what: `the dns: rules of container "${nameOf(withRule.endpoint)}" cannot use its DNS server ${servers[0]}, because their queries leave from this host, and not via the egress host`,
        cure: 'Replace the dns: rules by the addresses of their names, or give the container a DNS server that this host reaches.',
      },
    ];
  }

  #configuredServers({ netns, container }: Client): readonly string[] {
    return this.#options.dockerServers.of(daemonConfigOf(netns), container?.resolverGeneration);
  }

  /** Whether the container asks the host's servers, and would not reach them as the host does. */
  #needsHost(client: Client): boolean {
    const { endpointsIn, hasOutboundAccess, hostServers } = this.#options;
    const endpoints = endpointsIn(client.netns);
    const outbound = endpoints.filter(({ network }) => hasOutboundAccess(network.id));
    const destinations = outbound.flatMap(({ network }) =>
      egressRoutes(network.labels).map(({ destination }) => destination),
    );
    const confined = listsResolveAll(endpoints) ? outbound.filter(({ dns }) => dns !== undefined) : [];
    if (destinations.length + confined.length === 0) return false;
    // The servers of a container are unknown until Docker has described it.
    if (client.container === undefined || client.container.hasLoopbackDns === true) return false;

    const own = this.serversOf(client);
    if (own.length > 0) return destinations.length > 0 && this.#areServersOfHost(client, own, destinations);

    // Every version of Docker asks a loopback address of the host from the host.
    const servers = reachableServers(hostServers.current());
    const isDenied = (ip: string): boolean => confined.some((each) => !this.#allowsQueries(each, ip));
    return servers.some((ip) => destinations.length > 0 || isDenied(ip));
  }

  /** A server in a named prefix of `egress-via` is the machine behind the egress host. */
  #areServersOfHost(client: Client, servers: readonly string[], destinations: readonly string[]): boolean {
    const { hostServers } = this.#options;
    const ofHost = [...hostServers.all(), ...this.#configuredServers(client)];
    const prefixes = destinations.filter(isNamedPrefix);

    return servers.every((ip) => ofHost.includes(ip) && !prefixes.some((prefix) => cidrContains(prefix, ip)));
  }

  #allowsQueries({ rows }: PolicedEndpoint, server: string): boolean {
    const egress = rows?.egress ?? 'open';
    const membersOf = (set: string): ReturnType<PolicyEnforcer['members']> =>
      this.#options.policy.members(set);
    return (
      egress === 'open' ||
      egress.some((rule) => coversPort(rule, 'udp', DNS_PORT) && hasPeer(rule, membersOf, server))
    );
  }
}

/** Whether a container has outbound lists that let it resolve all names. The mode `audit` counts too. */
function listsResolveAll(endpoints: readonly PolicedEndpoint[]): boolean {
  const policed = endpoints.filter(({ mode }) => mode !== 'off');
  const needsNames = policed.some(
    ({ dns }) => dns !== undefined && (dns.allowsAllNames || dns.allowsAddresses),
  );
  return needsNames && judgeName(policed, '') === 'open';
}

/**
 * Whether Docker's resolver may answer for a network of another driver. overlayd knows neither the addresses
 * on a bridge, nor the remote names on a network of Swarm.
 */
function mayDockerKnow(name: string, networks: readonly NamedNetwork[]): boolean {
  const address = reverseAddressOf(name);
  if (address !== undefined) return !isPublic(address);

  const lowerCase = name.toLowerCase();
  const isQualified = networks.some(
    (network) => network.overlay === undefined && lowerCase.endsWith(`.${network.name.toLowerCase()}`),
  );
  return isQualified || /^(tasks\.)?[^.]+$/.test(lowerCase) || lookUpName(name, networks) !== undefined;
}
