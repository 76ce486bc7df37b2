/**
 * Containers on several networks answer by the one that they were asked on. Their default route leads by one network alone; clients of a
 * port that another one publishes would get the answer from there, where the guard drops it.
 *
 * Rules and routes stand in the container and end with it, so they stay while overlayd is down.
 */
import { everySeconds } from '../base/beat.ts';
import { OverlaydError } from '../base/errors.ts';
import type { Finding } from '../base/finding.ts';
import { limited } from '../base/finding.ts';
import { ipFamily } from '../config/address.ts';
import type { EndpointRecord } from '../docker/driver/driver-store.ts';
import type { Feature } from '../feature/feature.ts';
import { close } from '../io/libc.ts';
import { setSourceRoute } from '../io/source-route.ts';
import type { SourceRoute } from '../io/source-route.ts';
import type { NamedContainer } from '../names/feature.ts';
import { SocketSource } from '../io/socket-source.ts';
import { gatewayFor } from '../networks/host-gateway.ts';
import type { NetworkDefinition } from '../networks/interface.ts';

export interface SourceRoutingOptions {
  readonly endpoints: ReadonlyMap<string, EndpointRecord>;
  readonly network: (id: string) => NetworkDefinition | undefined;
  /** Address families by which this host leads out of a network. */
  readonly exitsOf: (network: string) => readonly (4 | 6)[];
}

interface Routed {
  /** What was set last, or tried. */
  readonly routes: string;
  failure?: Error;
}

/** Past the numbers of VNIs, and of tables that people use. */
const FIRST_TABLE = 1 << 24;
const RETRY_SECONDS = 10;

export class SourceRouting implements Feature {
  readonly #options: SourceRoutingOptions;
  readonly #sockets: SocketSource;
  #containers: readonly NamedContainer[] = [];
  readonly #routed = new Map<string, Routed>();
  readonly #stopRetrying = everySeconds(RETRY_SECONDS, () => this.#retry());

  constructor(options: SourceRoutingOptions, sockets = new SocketSource()) {
    this.#options = options;
    this.#sockets = sockets;
  }

  /** All containers of this host that are on networks of ours. */
  setContainers(containers: readonly NamedContainer[]): void {
    this.#containers = containers;
    const there = new Set(containers.map(({ namespace }) => namespace));
    for (const namespace of this.#routed.keys()) if (!there.has(namespace)) this.#routed.delete(namespace);
    this.#follow();
  }

  findings(): Finding[] {
    const failed = this.#containers.flatMap(({ name, namespace }) => {
      const failure = this.#routed.get(namespace)?.failure;
      return failure === undefined ? [] : { name, failure };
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

  close(): void {
    this.#stopRetrying();
    this.#sockets.close();
  }

  /** Networks may have got a way out, and what failed may have been a matter of the moment. */
  #retry(): void {
    for (const [namespace, { failure }] of this.#routed)
      if (failure !== undefined) this.#routed.delete(namespace);
    this.#follow();
  }

  #follow(): void {
    for (const { namespace, networks, isElsewhere } of this.#containers) {
      if (networks.length < 2 && !isElsewhere) continue;
      const routes = networks.flatMap(({ endpoint }) => this.#routesOf(endpoint));
      const text = JSON.stringify(routes);
      if (routes.length === 0 || this.#routed.get(namespace)?.routes === text) continue;
      const routed: Routed = { routes: text };
      this.#routed.set(namespace, routed);
      this.#set(namespace, routes).catch((error: unknown) => {
        routed.failure = error as Error;
      });
    }
  }

  #routesOf(id: string): SourceRoute[] {
    const { endpoints, network, exitsOf } = this.#options;
    const endpoint = endpoints.get(id);
    const definition = endpoint && network(endpoint.overlay);
    if (endpoint === undefined || definition === undefined) return [];
    return endpoint.ips.flatMap((ip) => {
      const gateway = gatewayFor(definition, ipFamily(ip), exitsOf(endpoint.overlay));
      return gateway === undefined ? [] : { ip, gateway, table: FIRST_TABLE + definition.vni };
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
