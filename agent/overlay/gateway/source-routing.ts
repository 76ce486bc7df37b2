/**
 * Sets up source-based routing in containers that are on several networks, so that a reply leaves through the
 * network on which the request arrived. Otherwise the reply would follow the default route into another
 * network, where the source address guard drops it. New connections to the prefixes that a network's
 * `egress-via` names leave through that network, whichever has the default route. So do the replies of a UDP
 * server behind a mesh port.
 *
 * The rules and routes are in the container's namespace. They are removed with their endpoint, and stay while
 * overlayd is down.
 */
import { OverlaydError } from '../../platform/base/errors.ts';
import type { Finding } from '../../platform/base/findings/finding.ts';
import { limited } from '../../platform/base/findings/finding.ts';
import { CoalescedTask } from '../../platform/base/serial-queue.ts';
import { unwatchAll, watchBatched } from '../../platform/base/signal.ts';
import type { Unwatch } from '../../platform/base/signal.ts';
import { ipFamily } from '../../platform/config/address.ts';
import type { Endpoint, EndpointChange, EndpointSource } from '../endpoints/endpoint.ts';
import { publishedRanges } from '../endpoints/published-ranges.ts';
import { egressHostsOf, prefixesOf } from '../networks/egress-via.ts';
import { gatewayFor } from '../networks/host-gateway.ts';
import { optionOf } from '../networks/options.ts';
import type { Feature } from '../../platform/feature/feature.ts';
import { close } from '../../platform/io/libc.ts';
import type { PortSpan } from '../../platform/io/netlink/rtnetlink.ts';
import { removeSourceRules, setSourceRoute } from '../../platform/io/netlink/source-route.ts';
import type { SourceRoute } from '../../platform/io/netlink/source-route.ts';
import { SocketSource } from '../../platform/io/sockets/socket-source.ts';
import type { NetworkDefinitions } from '../networks/definitions/definitions.ts';
import type { EgressTable } from '../networks/local/egress.ts';

export interface SourceRoutingOptions {
  /** The name of this host. */
  readonly self: string;
  readonly endpoints: Pick<EndpointSource, 'list' | 'watch'>;
  readonly definitions: Pick<NetworkDefinitions, 'find' | 'changed'>;
  readonly egress: EgressTable;
}

/** The last attempt to set the routes of a container. */
interface Attempt {
  readonly name: string;
  /** The routes, as JSON. */
  readonly routes: string;
  readonly hasSeveralNetworks: boolean;
  /** Settles when the attempt has ended, and never rejects. */
  done?: Promise<void>;
  failure?: Error;
}

/**
 * A network's routing table is this number plus its VNI, which is far above the table numbers that people
 * choose.
 */
export const FIRST_SOURCE_TABLE = 1 << 24;
const RETRY_SECONDS = 10;

/** The routing table for a container's replies on the network with this VNI. */
export function sourceTableOf(vni: number): number {
  return FIRST_SOURCE_TABLE + vni;
}

export class SourceRouting implements Feature {
  readonly #options: SourceRoutingOptions;
  readonly #sockets: SocketSource;
  /** By network namespace. */
  readonly #attempts = new Map<string, Attempt>();
  readonly #task = new CoalescedTask(() => this.#sync());
  readonly #unwatch: Unwatch;

  constructor(options: SourceRoutingOptions, sockets = new SocketSource()) {
    const { endpoints, definitions, egress } = options;
    this.#options = options;
    this.#sockets = sockets;
    this.#unwatch = unwatchAll(
      endpoints.watch((change) => this.#handleEndpoint(change)),
      definitions.changed.watch(() => this.#task.schedule()),
      watchBatched([definitions.changed, egress.changed], () => this.#retry(), {
        seconds: RETRY_SECONDS,
        isPending: () => [...this.#attempts.values()].some(({ failure }) => failure !== undefined),
      }),
    );
  }

  findings(): Finding[] {
    const failed = [...this.#containers().keys()].flatMap((netns) => {
      const { name, failure, hasSeveralNetworks } = this.#attempts.get(netns) ?? {};
      return failure === undefined || hasSeveralNetworks !== true ? [] : { name, failure };
    });
    return limited(
      failed.map(({ name, failure }) => ({
        check: 'published-ports',
        severity: 'warn',
        what: `container "${name}" is on several networks, and replies to external clients only via its default route: ${failure.message}`,
        cure:
          (failure instanceof OverlaydError ? failure.hint : undefined) ??
          'Make the network with the published ports its default route: "docker network connect --gw-priority 1", on Docker 28 or newer.',
      })),
    );
  }

  /** Resolves when the containers have the routes of the present options, or the attempts have failed. */
  async applied(): Promise<void> {
    await this.#task.run();
    await Promise.all([...this.#attempts.values()].flatMap(({ done }) => done ?? []));
  }

  close(): void {
    this.#unwatch();
    void this.#task.close();
    this.#sockets.close();
  }

  #handleEndpoint({ before, after }: EndpointChange): void {
    if (this.#mayNeedSync(after ?? before!)) this.#task.schedule();
    if (before?.netns === undefined) return;
    if (before.netns === after?.netns) {
      // The routes were deleted together with the old interface.
      if (before.isRecreating === true && after.isRecreating !== true) this.#attempts.delete(before.netns);
      return;
    }
    const attempt = this.#attempts.get(before.netns);
    if (attempt === undefined) return;
    // If the endpoint returns with the same address, its routes must be set again.
    this.#attempts.set(before.netns, { ...attempt, routes: '' });
    // This fails if the container has ended, and its rules are gone then.
    this.#remove(before.netns, before.ips).catch(() => undefined);
  }

  /** Most containers have one network, and a change of their endpoint concerns no routes. */
  #mayNeedSync(endpoint: Endpoint): boolean {
    const { id, netns, workload } = endpoint;
    if (netns === undefined) return this.#attempts.size > 0;
    if (this.#attempts.has(netns) || workload?.container?.hasOtherNetworks === true) return true;
    if (this.#prefixesOf(endpoint).length > 0) return true;
    return this.#options.endpoints.list().some((other) => other.netns === netns && other.id !== id);
  }

  async #remove(namespace: string, ips: readonly string[]): Promise<void> {
    const [netlink] = await this.#sockets.open(namespace, 'routes');
    try {
      removeSourceRules(netlink, ips, FIRST_SOURCE_TABLE);
    } finally {
      close(netlink);
    }
  }

  #retry(): void {
    for (const [netns, { failure }] of this.#attempts)
      if (failure !== undefined) this.#attempts.delete(netns);
    this.#sync();
  }

  /** The endpoints of started containers, by network namespace. */
  #containers(): Map<string, Endpoint[]> {
    const containers = new Map<string, Endpoint[]>();
    for (const endpoint of this.#options.endpoints.list())
      if (endpoint.netns !== undefined && endpoint.workload?.container !== undefined)
        containers.getOrInsertComputed(endpoint.netns, () => []).push(endpoint);
    return containers;
  }

  #sync(): void {
    const containers = this.#containers();
    for (const netns of this.#attempts.keys()) if (!containers.has(netns)) this.#attempts.delete(netns);
    for (const [netns, endpoints] of containers) {
      const { name, container } = endpoints[0]!.workload!;
      const hasSeveralNetworks = endpoints.length > 1 || container?.hasOtherNetworks === true;
      const before = this.#attempts.get(netns);
      const hasPrefixes = endpoints.some((endpoint) => this.#prefixesOf(endpoint).length > 0);
      if (!hasSeveralNetworks && !hasPrefixes && before === undefined) continue;

      const routes = endpoints.flatMap((endpoint) =>
        this.#routesOf(endpoint, hasSeveralNetworks ? this.#udpMeshPortsOf(endpoint, endpoints) : []),
      );
      const attempt: Attempt = { name, routes: JSON.stringify(routes), hasSeveralNetworks };
      const isSame = before?.routes === attempt.routes && before.hasSeveralNetworks === hasSeveralNetworks;
      if (routes.length === 0 || isSame) continue;

      this.#attempts.set(netns, attempt);
      attempt.done = this.#set(netns, routes).catch((error: unknown) => {
        attempt.failure = error as Error;
      });
    }
  }

  #prefixesOf({ network }: Endpoint): string[] {
    const { self, definitions } = this.#options;
    return prefixesOf(definitions.find(network)?.labels, self);
  }

  /**
   * The container's ports behind the endpoint's UDP mesh ports. There are none if another of its networks has
   * egress hosts, which a server's own datagrams must not avoid.
   */
  #udpMeshPortsOf(endpoint: Endpoint, all: readonly Endpoint[]): PortSpan[] {
    const { definitions } = this.#options;
    const hasEgressHosts = (other: Endpoint): boolean =>
      other !== endpoint && egressHostsOf(definitions.find(other.network)?.labels).length > 0;
    if (!optionOf(definitions.find(endpoint.network) ?? {}, 'mesh') || all.some(hasEgressHosts)) return [];

    const { published = [] } = endpoint;
    const ports = published.filter(({ protocol, hostIp }) => protocol === 'udp' && hostIp === undefined);
    return publishedRanges(ports).map(({ port, count }) => [port, port + count - 1]);
  }

  #routesOf(endpoint: Endpoint, udpPorts: readonly PortSpan[]): SourceRoute[] {
    const { network, ips } = endpoint;
    const { definitions, egress } = this.#options;
    const definition = definitions.find(network);
    if (definition === undefined) return [];
    const [table, prefixes] = [sourceTableOf(definition.vni), this.#prefixesOf(endpoint)];
    return ips.flatMap((ip) => {
      const gateway = gatewayFor(definition, ipFamily(ip), egress.working(network));
      return gateway === undefined ? [] : { ip, gateway, table, prefixes, udpPorts };
    });
  }

  async #set(namespace: string, routes: readonly SourceRoute[]): Promise<void> {
    const [netlink] = await this.#sockets.open(namespace, 'routes');
    try {
      for (const route of routes) {
        const failure = setSourceRoute(netlink, route);
        if (failure !== undefined)
          throw new OverlaydError(
            'OVL_SOURCE_ROUTE',
            `the kernel refused a route for ${route.ip}: ${failure}`,
          );
      }
    } finally {
      close(netlink);
    }
  }
}
