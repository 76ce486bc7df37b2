/** Published ports: those of containers on this host (`docker run -p`), and those that all hosts open. */
import type { StateChange } from '../../proto/state/interface.ts';
import { ENDPOINT_PORTS_MAX } from '../../proto/state/values/endpoint.ts';
import { isEndpointChange } from '../../proto/view/alias-records.ts';
import type { Route } from '../api/route.ts';
import { afterChange } from '../base/beat.ts';
import type { Finding } from '../base/finding.ts';
import { PROTOCOL_NUMBERS } from '../base/ip-protocols.ts';
import type { LimitCounter } from '../base/limits.ts';
import { ipFamily } from '../config/address.ts';
import type { Feature } from '../feature/feature.ts';
import type { Cause } from '../gateway/causes.ts';
import type { Chain, Saved } from '../gateway/chains.ts';
import { savedRules } from '../gateway/firewall.ts';
import { blockedPortFindings } from '../gateway/foreign/findings.ts';
import { isForwarding } from '../gateway/kernel-settings.ts';
import type { Metric } from '../metrics/metric.ts';
import type { NamedContainer } from '../names/feature.ts';
import type { NetworkDefinition } from '../networks/interface.ts';
import { portsRoutes } from './api.ts';
import type { OpenPort } from './api.ts';
import { portsFindings } from './findings.ts';
import { PROXY_LIMIT, rangeLimits } from './limits.ts';
import { portsMetrics } from './metrics.ts';
import { Publisher } from './publisher.ts';
import type { PublisherOptions } from './publisher.ts';
import type { SharedPorts } from '../services/listing.ts';
import { findBlockingRule } from './blocking-rules.ts';
import type { BlockingRule } from './blocking-rules.ts';
import type { Mesh } from './mesh.ts';
import { portKey } from './mesh-ports.ts';
import { MESH_IPS } from './mesh-targets.ts';
import { isForwarded, portChains } from './rules.ts';
import type { ServicePublisherOptions } from './service-publisher.ts';
import { ServicePublisher } from './service-publisher.ts';
import type { KeptServicePorts } from './service-ports.ts';
import { unpublished } from './unpublished.ts';
import type { Unpublished } from './unpublished.ts';

export interface PortsOptions extends PublisherOptions, Pick<ServicePublisherOptions, 'othersWith'> {
  readonly mesh: Pick<
    Mesh,
    'isMeshPort' | 'follow' | 'targets' | 'choose' | 'networks' | 'ports' | 'isRestoring' | 'limits'
  >;
  /** Rises when networks, or the containers on them, may have changed. */
  readonly version: () => number;
  readonly services: Pick<KeptServicePorts, 'change' | 'list' | 'handleChanges' | 'close'>;
  /** Networks whose ports all hosts open, but not this one, for it cannot read them. */
  readonly unread: () => readonly { readonly name: string; readonly encrypted: boolean }[];
  /** This host's address for others. */
  readonly source: () => string;
  readonly network: (
    id: string,
  ) => Pick<NetworkDefinition, 'name' | 'internal' | 'subnet' | 'subnet6'> | undefined;
  readonly hasHostLink: boolean;
  /** Why this host is not the gateway of the network with this ID; undefined if it is. */
  readonly whyNoGateway: (network: string) => Cause | undefined;
}

/** Changes come in bursts. */
const SOON_MS = 50;
const PACE = { seconds: 2, auditSeconds: 60 };

export class PortsFeature implements Feature {
  readonly metrics: readonly Metric[];
  readonly routes: readonly Route[];
  readonly limitCounters: readonly LimitCounter[] = [
    { count: () => this.publisher.slots.refused, finding: () => PROXY_LIMIT },
  ];
  /** For Docker's calls. */
  readonly publisher: Publisher;
  readonly #options: PortsOptions;
  #containers: readonly NamedContainer[] = [];
  /** Endpoints whose unpublished ports were logged. */
  readonly #said = new Set<string>();
  readonly #stopLooking: () => void;
  #soon: NodeJS.Timeout | undefined;

  constructor(options: PortsOptions) {
    this.#options = options;
    this.publisher = new Publisher(options);
    this.metrics = portsMetrics({
      published: () => this.published().length,
      slots: () => this.publisher.slots,
    });
    const { mesh, services: kept, othersWith } = options;
    const services = new ServicePublisher({
      networks: () => mesh.networks,
      ports: () => mesh.ports,
      othersWith,
      kept,
      publisher: this.publisher,
    });
    this.routes = portsRoutes({
      list: () => this.published(),
      publish: (service, ports) => services.publish(service, ports),
      unpublish: (service, ports) => services.unpublish(service, ports),
    });
    this.#stopLooking = afterChange(options.version, () => void this.#follow(), {
      ...PACE,
      isPending: () => mesh.isRestoring || this.publisher.isPending,
    });
  }

  /** The rules also depend on reservations and endpoints, whose changes the kernel does not announce. */
  async #follow(): Promise<void> {
    await this.publisher.follow();
    await this.#options.gateway.refresh();
  }

  published(): readonly OpenPort[] {
    return this.publisher.endpoints().flatMap(({ id: endpoint, overlay, sandbox, ips, published }) => {
      const container = this.#containers.find(({ namespace }) => namespace === sandbox)?.name;
      return published.map(({ port, ...host }) => ({
        network: this.#options.network(overlay)?.name ?? overlay,
        endpoint,
        ...(container !== undefined && { container }),
        ...host,
        containerIps: [...ips],
        containerPort: port,
      }));
    });
  }

  /** For the gateway, which keeps them in the kernel. */
  chains(family: 4 | 6): Chain[] {
    // The listeners serve all clients then.
    if (!isForwarding(family)) return [];
    const { store, network } = this.#options;
    const overlays = new Set(Array.from(store.endpoints.values(), ({ overlay }) => overlay));
    const subnets = [...overlays].flatMap((id) => {
      const { subnet, subnet6 } = network(id) ?? {};
      return (family === 4 ? subnet : subnet6) ?? [];
    });
    return portChains(family, this.publisher.reserved(), subnets, this.#options.source());
  }

  /** For the gateway, which has the kernel lead them to the packet core. */
  addresses(): string[] {
    const ips = new Set(this.#options.mesh.targets().flatMap((target) => target.ips));
    return Object.values(MESH_IPS).filter((ip) => ips.has(ip));
  }

  /** For `overlayd services`; undefined: ports of this network open on single hosts. */
  sharedPorts(network: string): SharedPorts | undefined {
    const { networks, ports } = this.#options.mesh;
    const services = networks.find(({ name }) => name === network)?.services;
    if (services === undefined) return undefined;
    const sharing: SharedPorts['sharing'] = ({ protocol, hostPort, hostAddress }) => {
      if (protocol === 'sctp' || hostAddress !== undefined) return {};
      const holder = ports.get(portKey(protocol, hostPort))?.network.name ?? network;
      return { everywhere: true, ...(holder !== network && { conflict: holder }) };
    };
    const opened: SharedPorts['opened'] = (name) =>
      services
        .filter((service) => service.name === name)
        .map(({ protocol, hostPort, port }) => {
          const range = { protocol, hostPort, port, count: 1 };
          return { ...range, ...sharing(range) };
        });
    return { opened, sharing };
  }

  /** Containers, networks or their ports may have changed. */
  touch(): void {
    this.#soon ??= setTimeout(() => {
      this.#soon = undefined;
      void this.publisher.follow();
    }, SOON_MS);
  }

  handleChanges(changes: readonly StateChange[]): void {
    this.#options.services.handleChanges(changes);
    if (changes.some(isEndpointChange)) this.touch();
  }

  /** All containers of this host that are on networks of ours. */
  setContainers(containers: readonly NamedContainer[]): void {
    this.#containers = containers;
    for (const { endpoint, container, network, ports, why } of this.#unpublished()) {
      if (this.#said.has(endpoint)) continue;
      this.#said.add(endpoint);
      this.#options.log.warn({ container, network }, `published ports (-p) are not open: ${ports}; ${why}`);
    }
    for (const id of this.#said) if (!this.#options.store.endpoints.has(id)) this.#said.delete(id);
  }

  limits(): Finding[] {
    const { store, mesh } = this.#options;
    const ofContainers = [...store.endpoints.values()].flatMap(({ overlay, sandbox, published = [] }) => {
      if (published.length <= ENDPOINT_PORTS_MAX) return [];
      const container = this.#containers.find(({ namespace }) => namespace === sandbox);
      const isMesh = mesh.networks.some(({ ids }) => ids.has(overlay));
      return container === undefined ? [] : rangeLimits(container.name, published, isMesh);
    });
    return [...mesh.limits, ...ofContainers];
  }

  async findings(): Promise<Finding[]> {
    const { gateway, network } = this.#options;
    const endpoints = this.publisher.endpoints();
    await gateway.refresh();
    const unlinked = [...new Set(endpoints.map(({ overlay }) => overlay))].flatMap((id) => {
      const cause = this.#whyClosed(id);
      return cause === undefined ? [] : { network: network(id)?.name ?? id, ...cause };
    });
    const blockingRules = await this.#blockingRules();
    const { mesh, unread } = this.#options;
    const found = portsFindings({
      unpublished: this.#unpublished(),
      unreserved: this.publisher.unreserved,
      unopened: this.publisher.unopened,
      unlinked,
      isForwarding: this.publisher.targets().length === 0 || isForwarding(4),
      mesh: [...mesh.ports.values()],
      unread: unread(),
      blockingRules,
    });
    const reported = new Set(
      blockingRules.flatMap(({ port, isForSomeClients }) => (isForSomeClients ? [] : port)),
    );
    return [...found, ...this.#blockedPorts(4, reported), ...this.#blockedPorts(6, new Set())];
  }

  /** Ports that a chain of another program closes. `reported`: ports that already have such a finding. */
  #blockedPorts(family: 4 | 6, reported: ReadonlySet<string>): Finding[] {
    const ports = this.publisher.reserved().flatMap(({ ips, published }) => {
      const ip = ips.find((each) => ipFamily(each) === family);
      return published.flatMap((each) => {
        const { protocol, hostPort, port } = each;
        const name = portKey(protocol, hostPort);
        if (ip === undefined || reported.has(name) || !isForwarded(family, each)) return [];
        return { name, protocol: PROTOCOL_NUMBERS[protocol], ip, port: port || hostPort };
      });
    });
    return blockedPortFindings(family, ports, this.#options.source());
  }

  #whyClosed(network: string): Cause | undefined {
    const { hasHostLink, whyNoGateway } = this.#options;
    if (hasHostLink) return whyNoGateway(network);
    return {
      why: 'this host runs with --host-link off',
      cure: 'Start overlayd without that option and restart the container. Or start the container on a bridge network, and connect it to this one.',
    };
  }

  async #blockingRules(): Promise<(BlockingRule & { readonly port: string })[]> {
    const targets = this.publisher.reserved();
    if (targets.length === 0) return [];
    // The gateway reports it if iptables fails.
    const rules = await savedRules(4).catch((): Saved => new Map());
    return targets.flatMap(({ published }) =>
      published.flatMap(({ protocol, hostPort, port }) => {
        const found = findBlockingRule(rules, protocol, port || hostPort);
        return found === undefined ? [] : { ...found, port: portKey(protocol, hostPort) };
      }),
    );
  }

  close(): Promise<void> {
    this.#stopLooking();
    clearTimeout(this.#soon);
    this.#options.services.close();
    return this.publisher.close();
  }

  #unpublished(): Unpublished[] {
    const { store, network } = this.#options;
    const endpoints = store.endpoints.values();
    const whyClosed = (id: string): Cause | undefined => this.#whyClosed(id);
    return unpublished({ endpoints, containers: this.#containers, network, whyClosed });
  }
}
