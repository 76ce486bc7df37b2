/**
 * Makes this host the gateway of its containers. It keeps the gateway rows in the packet core, and the host
 * link, its routes and the firewall rules in the kernel, in line with this host's networks and published
 * ports.
 *
 * Other programs may remove rules (`iptables -F`, a restart of dockerd), so the gateway syncs within five
 * seconds after any change in the kernel, and once a minute. A sync that finds no change does not run
 * iptables.
 */
import { dropOldest } from '../../../proto/maps.ts';
import { cidrContains, hostRoute } from '../../../proto/prefix.ts';
import type { Finding } from '../../platform/base/findings/finding.ts';
import { CoalescedTask } from '../../platform/base/serial-queue.ts';
import { Signal, unwatchAll, watchBatched } from '../../platform/base/signal.ts';
import type { Unwatch, Watchable } from '../../platform/base/signal.ts';
import { ipFamily } from '../../platform/config/address.ts';
import { HOST_LINK } from '../../platform/config/defaults.ts';
import type { RunningConfig } from '../../platform/config/running.ts';
import { defaultTapMtu } from '../../platform/config/underlay.ts';
import { HostConntrack } from '../../platform/conntrack/host.ts';
import type { DescriptorStore } from '../../platform/io/tap/descriptor-store.ts';
import type { Dataplane } from '../../datapath/dataplane/dataplane.ts';
import type { Endpoint, EndpointChange, EndpointSource } from '../endpoints/endpoint.ts';
import type { CloseOptions, Feature } from '../../platform/feature/feature.ts';
import type { Reconciler } from '../../datapath/forwarding/reconciler.ts';
import type { Gossip } from '../../cluster/gossip/gossip.ts';
import { watchAddresses } from '../../cluster/gossip/members.ts';
import { egressHostsOf } from '../networks/egress-via.ts';
import { listSubnets } from '../networks/host-gateway.ts';
import type { OpenNetworks } from '../networks/open-networks.ts';
import { remoteAddresses } from '../networks/subnets/remote-addresses.ts';
import { NO_HOST_LINK, failureCause, noGatewayCause, userGatewayCause } from './causes.ts';
import type { Cause } from './causes.ts';
import { HOST_SOURCE_CHAIN } from './chains.ts';
import type { Chain } from './chains.ts';
import { dnsSourcesOf } from './dns-clients.ts';
import type { PolicedTargets } from './client-table.ts';
import { Egress } from './egress.ts';
import type { EgressOptions } from './egress.ts';
import { foreignFindings } from './foreign/findings.ts';
import { GatewayDns } from './gateway-dns.ts';
import { HostLink, hostLinkExists } from './host-link.ts';
import { isForwarding } from './kernel-settings.ts';
import { KernelWatch } from './kernel-watch.ts';
import type { ShownPorts } from './mesh-table.ts';
import { MissingRoutes } from './missing-routes.ts';
import { natRulesOf } from './nat-changes.ts';
import type { NatRule } from './nat-changes.ts';
import { gatewayNetworks, hasContainers, inheritedLink } from './networks.ts';
import type { RuntimeUse } from './networks.ts';
import { GatewayOwners } from './owners.ts';
import { outbound, planGateways } from './plan.ts';
import type { GatewayNetwork, GatewayPlan, GatewayRow, Link } from './plan.ts';
import { RouteCache } from './route-cache.ts';

export interface GatewayOptions extends Pick<EgressOptions, 'isolation' | 'log'> {
  readonly running: RunningConfig;
  readonly dataplane: Dataplane;
  readonly descriptors: DescriptorStore;
  readonly gossip: Pick<Gossip, 'swim' | 'changed'>;
  readonly reconciler: Pick<Reconciler, 'view' | 'changed'>;
  readonly networks: Pick<OpenNetworks, 'definitions' | 'joined' | 'egress' | 'ownSubnets'>;
  readonly endpoints: Pick<EndpointSource, 'list' | 'watch'>;
  /** The container runtime's own records of networks. */
  readonly runtimeNetworks: { useOf(network: string): RuntimeUse; readonly networksChanged: Watchable };
}

/** The part of the kernel's configuration that published ports need. */
export interface PortForwarding {
  /** Virtual IPs that are routed to the packet core, although they belong to no network. */
  readonly addresses: readonly string[];
  /** The mesh ports of each family, as the firewall sees them. */
  readonly shown: Readonly<Record<4 | 6, ShownPorts>>;
  readonly policed: PolicedTargets;
  /** Returns the NAT chains of one family. `source` is the address that this host advertises. */
  readonly chains: (family: 4 | 6, source: string) => readonly Chain[];
}

const BATCH_SECONDS = 5;
const AUDIT_SECONDS = 60;
const FAMILIES = [4, 6] as const;
const NO_NETWORK = -1;
/** A forgotten subnet is checked like a new one before it gets a route again. */
const FORMER_SUBNETS_MAX = 1_024;

export class GatewayFeature implements Feature {
  readonly conntrack: HostConntrack;
  readonly #options: GatewayOptions;
  readonly #isOn: boolean;
  readonly #routes = new RouteCache();
  readonly #link: HostLink;
  readonly #dns: GatewayDns;
  readonly #missing: MissingRoutes;
  readonly #owners: GatewayOwners;
  /** One for each of FAMILIES. */
  readonly #egress: readonly Egress[];
  readonly #task = new CoalescedTask(() => this.#sync());
  #isStarted = false;
  #unwatch: Unwatch | undefined;
  #ports: PortForwarding | undefined;
  /** The networks of the last sync, as JSON. */
  #synced = '';
  /** The rows in the packet core, by network index and subnet. */
  #rows = new Map<string, GatewayRow>();
  /** The links of the last plan. */
  #planned: readonly Link[] | undefined;
  /** The subnets that have or have had a route through the host link, the most recent last. */
  readonly #known = new Set<string>();

  constructor(options: GatewayOptions) {
    const { running, dataplane, isolation, log } = options;
    const { underlayMtu, dataPathAddr, hasHostLink, hasHairpin, isKubernetes } = running.now;
    this.#options = options;
    this.#isOn = hasHostLink;

    this.#missing = new MissingRoutes({
      ...options.networks,
      endpoints: options.endpoints,
      isKubernetes,
      defaultNetwork: () => running.now.networks.find(({ isDefault }) => isDefault),
    });

    this.#owners = new GatewayOwners({
      ...options,
      stateDir: running.now.stateDir,
      gateways: () => this.networks(),
      changes: [options.networks.joined.changed, ...this.#changes()],
    });

    const mtu = defaultTapMtu(underlayMtu, ipFamily(dataPathAddr), false);
    this.#link = new HostLink({ dataplane, mtu, routes: this.#routes, log });

    const whyNoGateway = (id: string): Cause | undefined =>
      this.#isOn ? this.whyNoGateway(id) : NO_HOST_LINK;
    const portRules = (family: 4 | 6): NatRule[] => natRulesOf(this.#portChains(family));
    this.conntrack = new HostConntrack({ portRules, linked: () => this.#routes.linked(), log });
    this.#dns = new GatewayDns({ ...options, link: this.#link, conntrack: this.conntrack, whyNoGateway });

    const source = (): string => running.now.advertiseAddr;
    const shared = { link: this.#link, dns: this.#dns, conntrack: this.conntrack, isolation, source, log };
    this.#egress = FAMILIES.map(
      (family) =>
        new Egress({
          ...shared,
          family,
          hasHairpin,
          chains: () => this.#portChains(family),
          shown: () => this.#ports?.shown[family],
          policed: () => this.#ports?.policed,
        }),
    );
  }

  /**
   * Runs the first sync and starts to watch for changes. Set the resolver and the port forwarding first: a
   * sync without the ports of the previous run would remove their rules and reset their connections.
   */
  async start(): Promise<void> {
    this.#isStarted = true;
    if (this.#isOn) this.#unwatch = this.#watch();
    await this.refresh();
    await this.conntrack.start();
  }

  /** Takes effect with the next sync. */
  setPortForwarding(ports: PortForwarding): void {
    this.#ports = ports;
  }

  /** The names of Docker's bridges. */
  get dockerBridges(): readonly string[] {
    return this.#options.isolation.dockerBridges;
  }

  /** The resolver for DNS queries to gateway addresses. */
  get resolver(): GatewayDns['resolver'] {
    return this.#dns.resolver;
  }

  /**
   * Syncs at once. Resolves when the kernel reflects all earlier changes, or the attempt has failed. Never
   * rejects.
   */
  async refresh(): Promise<void> {
    if (this.#isStarted) await this.#task.run();
  }

  /** The networks for which this host is, or could be, the gateway. */
  networks(): readonly GatewayNetwork[] {
    return this.#isOn ? this.#allNetworks() : [];
  }

  /** Whether the firewall sees the backend of a mesh port instead of its virtual IP. */
  showsBackends(family: 4 | 6): boolean {
    return this.#egress[FAMILIES.indexOf(family)]!.showsBackends;
  }

  /** Why this host has refused a route to the network with this ID, for each such address family. */
  refusalsOf(id: string): Cause[] {
    return this.#missing.causesOf(id);
  }

  /** Why this host does not reach these addresses of one family, although it has refused no route. */
  whyUnrouted(id: string, family: 4 | 6, ips: readonly string[]): Cause | undefined {
    if (this.#options.networks.egress.working(id).includes(family))
      return this.#missing.overridesOf(id, ips)[0];

    const network = this.#allNetworks().find((each) => each.id === id);
    const { failure } = this.#egress[FAMILIES.indexOf(family)]!;
    return network && failure && failureCause(network, failure);
  }

  /**
   * Why this host is not the gateway of the network with this ID in any address family; undefined if it is.
   */
  whyNoGateway(id: string): Cause | undefined {
    if (this.#options.networks.egress.working(id).length > 0) return undefined;

    const own = this.#allNetworks().filter((network) => network.id === id);
    const name = own[0]?.name ?? id;
    const [refusal] = this.refusalsOf(id);
    if (refusal !== undefined) return refusal;

    for (const network of outbound(own)) {
      const { gateway, userGateway } = network;
      if (userGateway !== undefined) return userGatewayCause(network, this.#isHeld(id, userGateway));
      if (gateway === undefined) continue;

      const failure = this.#egress[FAMILIES.indexOf(ipFamily(gateway))]?.failure;
      if (failure !== undefined) return failureCause(network, failure);
    }

    return noGatewayCause(name);
  }

  async findings(): Promise<Finding[]> {
    // Rules that were just lost would look like the fault of another program.
    if (this.#isOn) await this.#audit();

    const { endpoints, running, networks } = this.#options;
    const isEgressHost = (id: string): boolean =>
      egressHostsOf(networks.definitions.find(id)?.labels).includes(running.now.nodeName);
    const cutOff = ({ why, fix }: Cause): Finding => ({
      check: 'host-link',
      severity: 'warn',
      what: `containers on this host have no outbound access: ${why}`,
      cure: fix,
    });
    const withoutRouter = this.#allNetworks().filter(
      ({ id, userGateway }) =>
        userGateway !== undefined && hasContainers(endpoints, id) && !this.#isHeld(id, userGateway),
    );

    return [
      ...(await this.conntrack.findings()),
      ...this.#missing.findings(isEgressHost),
      ...withoutRouter.map((network) => cutOff(userGatewayCause(network, false))),
      ...this.#owners.findings(),
      ...this.#dns.findings(),
      ...this.#egress.flatMap((egress) => [
        ...egress.findings((id) => hasContainers(endpoints, id) || isEgressHost(id)),
        ...(egress.failure === undefined
          ? foreignFindings(outbound(egress.working), running.now.advertiseAddr)
          : []),
      ]),
    ];
  }

  async close(options?: CloseOptions): Promise<void> {
    this.#unwatch?.();
    this.#routes.isWatched = false;
    this.conntrack.close();
    await this.#task.close();
    if (options?.removeTaps !== true) return;

    for (const egress of this.#egress) await egress.sync([]);
    // The data path removes only the interfaces that this run has opened.
    const { taps, hostLink } = this.#options.dataplane;
    if (!taps.has(hostLink.port)) await this.#removeLeftover();
  }

  /**
   * Without the redirect, a packet core that still runs would bring DNS queries to the host's own port 53.
   */
  closeLast(): void {
    this.#dns.close();
  }

  /**
   * Reads the routes again, because the kernel announces the loss of an interface before it deletes the
   * routes.
   */
  #audit(): Promise<void> {
    this.#routes.forget();
    return this.refresh();
  }

  #watch(): Unwatch {
    const { dataplane, gossip, networks, endpoints, log } = this.#options;
    const refresh = (): void => void this.refresh();

    dataplane.events.watch((event) => {
      if (event.type !== 'tap-gone' || event.port !== dataplane.hostLink.port) return;
      this.#link
        .release()
        .then(refresh, (err: unknown) => log.warn({ err }, 'cannot close the port of the deleted host link'));
    });

    const kernel = new KernelWatch();
    const conflict = new Signal();
    this.#routes.isWatched = kernel.isSupported;
    const isPending = (): boolean =>
      !kernel.isSupported ||
      this.#missing.refused.length > 0 ||
      this.#egress.some(({ isSettled }) => !isSettled) ||
      this.#link.hasLostNeighbour();

    return unwatchAll(
      () => kernel.close(),
      kernel.changed.watch(() => this.#routes.forget()),
      networks.joined.changed.watch(refresh),
      networks.ownSubnets.changed.watch(refresh),
      this.#owners.watch(),
      this.#owners.changed.watch(refresh),
      endpoints.watch((change) => this.#handleEndpoint(change)),
      // A route must give way to a host inside its subnet. `isPending` covers the end of such a conflict.
      watchAddresses(gossip, (members) => {
        const isInside = ({ subnet }: Link): boolean =>
          members?.some(({ addr }) => cidrContains(subnet, addr.ip)) !== false;
        if (this.#planned?.some(isInside) === true) conflict.emit();
      }),
      watchBatched([kernel.changed, conflict], () => void this.#audit(), {
        seconds: BATCH_SECONDS,
        auditSeconds: AUDIT_SECONDS,
        isPending,
      }),
      // Few of these changes concern the gateway. A new MAC, for example, does only if it takes a gateway
      // address.
      watchBatched(
        this.#changes(),
        () => {
          const isStale = JSON.stringify(this.#allNetworks()) !== this.#synced;
          if (isStale) refresh();
          return isStale;
        },
        { seconds: BATCH_SECONDS, audit: { subject: "the gateway's networks", log: this.#options.log } },
      ),
    );
  }

  /** Besides a change of this host's networks, these signals can change the result of `networks`. */
  #changes(): Watchable<unknown>[] {
    const { gossip, reconciler, networks, endpoints, runtimeNetworks } = this.#options;
    return [
      endpoints,
      runtimeNetworks.networksChanged,
      networks.definitions.resolved,
      gossip.changed.clusterRecords,
      reconciler.changed.endpoints,
    ];
  }

  /**
   * The store waits for this: an attached endpoint needs its outbound access and DNS, and a removed one must
   * leave no rules or flows behind.
   */
  async #handleEndpoint({ before, after }: EndpointChange): Promise<void> {
    const isAttached = after?.netns !== undefined && after.netns !== before?.netns;
    const isDnsChanged = dnsKeyOf(before) !== dnsKeyOf(after);
    if (isDnsChanged) this.#dns.handleEndpoint((after ?? before)!.id, after);
    if (isAttached || isDnsChanged) await this.refresh();

    const isRemoved = after === undefined && before !== undefined;
    if (isRemoved && before.link !== 'shared') await this.conntrack.containerLeft(before.ips);
  }

  #allNetworks(): GatewayNetwork[] {
    const { networks, endpoints, reconciler, runtimeNetworks, running } = this.#options;
    const self = running.now.nodeName;
    const runtimeUse = (id: string): RuntimeUse => runtimeNetworks.useOf(id);
    return gatewayNetworks({
      ...networks,
      self,
      endpoints,
      runtimeUse,
      view: reconciler.view,
      owners: this.#owners,
    });
  }

  /** Whether a container or machine on the network has the address. */
  #isHeld(network: string, ip: string): boolean {
    const { networks, reconciler } = this.#options;
    return reconciler.view.ipOwner(networks.definitions.find(network)?.vni ?? 0, ip) !== undefined;
  }

  /** Without IP forwarding DNAT cannot work, and the proxy handles all clients. */
  #portChains(family: 4 | 6): readonly Chain[] {
    const chains = this.#ports?.chains(family, this.#options.running.now.advertiseAddr) ?? [];
    if (isForwarding(family)) return chains;
    return chains.filter(({ table, name }) => table !== 'nat' || name === HOST_SOURCE_CHAIN);
  }

  async #sync(): Promise<void> {
    const networks = this.networks();
    this.#synced = JSON.stringify(networks);
    const plan = this.#plan(networks);

    const links = this.#isOn ? [...plan.links, ...(this.#ports?.addresses ?? []).map(addressLink)] : [];
    for (const egress of this.#egress) await egress.sync(links);
    if (!this.#isOn && hostLinkExists()) await this.#removeLeftover();

    const working = this.#egress.flatMap((egress) => egress.working);
    this.#writeRows(plan.rows, working);
    this.#options.networks.egress.set(
      outbound(working),
      outbound([...this.#egress.flatMap((egress) => egress.expected), ...this.#missing.expected]),
      this.#missing.unrouted,
    );
  }

  #plan(networks: readonly GatewayNetwork[]): GatewayPlan {
    const { gossip, running, endpoints } = this.#options;
    const { ownSubnets } = this.#options.networks;

    const routes = this.#routes.local();
    const linked = this.#routes.linked();
    this.#remember(linked);

    const configured = running.now.networks.flatMap((each) => (each.isDefault ? [] : listSubnets(each)));
    const plan = planGateways(networks, {
      routes,
      addresses: this.#routes.addresses(),
      // A host that is down could not come back through a route that leads into the overlay.
      hosts: gossip.swim.members().flatMap(({ state, addr }) => (state === 'left' ? [] : addr.ip)),
      remoteAddresses,
      isOwn: (subnet) => ownSubnets.has(subnet) || configured.includes(subnet),
      linked: this.#planned ?? linked.map((subnet) => inheritedLink(subnet, networks, endpoints)),
      known: this.#known,
    });

    this.#planned = plan.links;
    this.#missing.update(networks, plan, routes);
    return plan;
  }

  #remember(linked: readonly string[]): void {
    for (const subnet of linked) {
      this.#known.delete(subnet);
      this.#known.add(subnet);
    }
    dropOldest(this.#known, linked.length + FORMER_SUBNETS_MAX);
  }

  async #removeLeftover(): Promise<void> {
    await this.#link
      .removeLeftover()
      .catch((err: unknown) => this.#options.log.warn({ err }, `cannot remove the interface ${HOST_LINK}`));
  }

  /** Writes all rows every time, because the packet core drops the rows of a network whose VNI changes. */
  #writeRows(planned: readonly GatewayRow[], working: readonly Link[]): void {
    // Networks may have been removed while iptables ran.
    const present = new Set(this.#allNetworks().map(({ index }) => index));
    const rows = new Map(
      planned
        .filter(({ network }) => present.has(network))
        .map((row) => [`${row.network} ${row.subnet}`, row]),
    );

    // A deletion removes the network's rows of both families. The remaining one is written again below.
    const gone = new Set<number>();
    for (const [key, { network }] of this.#rows)
      if (present.has(network) && !rows.has(key)) gone.add(network);

    const { dataplane, running } = this.#options;
    dataplane.apply([
      ...[...gone].map((network) => ({ op: 'gateway-del', network }) as const),
      ...[...rows.values()].map((row) => ({
        ...row,
        hasEgress: working.some((link) => link.network === row.network && link.subnet === row.subnet),
        hasHairpin: running.now.hasHairpin,
      })),
    ]);
    this.#rows = rows;
  }
}

/** Differs for two states of an endpoint if they need different DNS redirects. */
function dnsKeyOf(endpoint: Endpoint | undefined): string {
  return dnsSourcesOf(endpoint)
    .map((ip) => `${endpoint?.network} ${ip}`)
    .join();
}

/** The link to a single address that belongs to no network. */
function addressLink(ip: string): Link {
  return { network: NO_NETWORK, id: '', family: ipFamily(ip), subnet: hostRoute(ip), masquerade: false };
}
