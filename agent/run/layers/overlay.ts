/** Opens the overlay layer: networks, addresses, endpoints, and what endpoints get (names, services, egress and ports). */
import { HostConntrack } from '../../conntrack/host.ts';
import { openDriverStore } from '../../docker/driver/driver-store.ts';
import type { DriverStore } from '../../docker/driver/driver-store.ts';
import { TapRecovery } from '../../endpoints/tap-recovery.ts';
import { ContainerFile } from '../../docker/watcher/container-file.ts';
import { GatewayFeature } from '../../gateway/feature.ts';
import { IsolationFeature } from '../../gateway/isolation/feature.ts';
import { natRulesOf } from '../../gateway/nat-changes.ts';
import { gatewayNetworks } from '../../gateway/networks.ts';
import { SourceRouting } from '../../gateway/source-routing.ts';
import { liveAddresses } from '../../gossip/members.ts';
import { AddressesFeature } from '../../ipam/feature.ts';
import { NamesFeature } from '../../names/feature.ts';
import { ClusterSubnets } from '../../networks/cluster-subnets.ts';
import { NetworksFeature } from '../../networks/feature.ts';
import { hostLinkRoutes } from '../../networks/local-routes.ts';
import type { PeerLinksOptions } from '../../peers/links.ts';
import type { PortsFeature } from '../../ports/feature.ts';
import { openPorts } from '../../ports/open-ports.ts';
import { RemovalFeature } from '../../removal/feature.ts';
import { ServicesFeature } from '../../services/feature.ts';
import { guestRoutes } from '../../manual/api.ts';
import { Guests } from '../../manual/machines.ts';
import { NamesCache } from '../../services/names-cache.ts';
import { announceDeparture } from '../departure.ts';
import type { ClusterLayer } from './cluster.ts';
import type { DatapathLayer } from './datapath.ts';

export interface RecoveredEndpoints {
  readonly driverStore: DriverStore;
  readonly tapRecovery: TapRecovery;
}

export interface OverlayLayer extends ClusterLayer, RecoveredEndpoints {
  readonly containerFile: ContainerFile | undefined;
  readonly networks: NetworksFeature;
  readonly addresses: AddressesFeature['pools'];
  readonly isolation: IsolationFeature;
  readonly names: NamesFeature;
  readonly services: ServicesFeature;
  readonly gateway: GatewayFeature;
  readonly sourceRouting: SourceRouting;
  readonly conntrack: HostConntrack;
  readonly ports: PortsFeature;
}

/** Reopens the TAPs of running containers. Call it before gossip starts, so that other hosts never see this run without them. */
export async function recoverEndpoints(below: DatapathLayer): Promise<RecoveredEndpoints> {
  const { config, descriptors, features, log } = below;
  const driverStore = openDriverStore(config.stateDir, log);
  features.add({ close: () => driverStore.close() });
  const tapRecovery = features.add(new TapRecovery({ descriptors, workers: config.workers, log }));
  await tapRecovery.recoverAll(driverStore.specs());
  return { driverStore, tapRecovery };
}

export async function openOverlay(below: ClusterLayer, recovered: RecoveredEndpoints): Promise<OverlayLayer> {
  const { config, running, descriptors, features, log, dataplane, tapMtus } = below;
  const { epoch, state, swim, gossip, known, forwarding, keys, keyring, cluster, identities, clone, links } =
    below;
  const { reconciler } = forwarding;
  const { driverStore } = recovered;
  const containerFile =
    config.dockerSocket === undefined ? undefined : new ContainerFile(config.stateDir, log);
  let exitsOf: (network: string) => readonly (4 | 6)[] = () => [];
  const networks = features.add(
    await NetworksFeature.open({
      exitsOf: (network) => exitsOf(network),
      config,
      running,
      state,
      swim,
      reconciler,
      dataplane,
      descriptors,
      kept: driverStore,
      described: containerFile?.restored.macs ?? [],
      tapMtus,
      paths: links.paths,
      keys,
      cluster,
      startSealing: () => links.startSealing(),
      log,
    }),
  );
  const { definitions, configured, joined, local } = networks.open;
  features.add(new ClusterSubnets(definitions, dataplane, log));
  const networksHere: PeerLinksOptions['networks'] = () => [
    ...joined.list(),
    ...joined.passive().map(({ definition }) => definition),
  ];
  below.setNetworksHere(networksHere);
  features.add({ findings: () => below.tapFilter.check(joined.list().flatMap(({ tap }) => tap ?? [])) });
  links.refresh();
  const isolation = features.add(new IsolationFeature({ running, swim, known, joined, log }));
  isolation.includeDownHosts(below.downHosts);
  const isConfigured = (name: string): boolean => configured.has(name);
  const nameOf = (nameOrId: string): string => networks.nameOf(nameOrId);
  const { pools: addresses } = features.add(
    new AddressesFeature({
      config,
      state,
      gossip,
      reconciler,
      definitions,
      isConfigured,
      nameOf,
      epoch,
      log,
    }),
  );
  features.add(new RemovalFeature({ state, gossip, identities, keyring, addresses, log }));
  // The stop is announced while gossip and the data path still run. Calls from Docker have ended by then.
  const hasMeshPorts = (): boolean => ports.addresses().length > 0;
  features.add(announceDeparture({ gossip, joined, reconciler, hasMeshPorts, isCopy: () => clone.isCopy }));
  features.add(below.downHosts);
  const namesCache = features.add(
    new NamesCache({
      self: config.nodeName,
      stateDir: config.stateDir,
      view: reconciler.view,
      vnis: () => networksHere().map(({ vni }) => vni),
      namesChanged: reconciler.changed.names,
      hasRecordsOf: (vni, owner) => state.hasRecordsOf(vni, owner),
      isAlive: (host) => swim.member(host)?.state === 'alive',
      log,
    }),
  );
  const services = features.add(
    new ServicesFeature({
      cache: namesCache,
      addressesChanged: reconciler.changed.endpoints,
      networksChanged: joined.changed,
      networks: () => joined.list(),
      others: () => {
        const mesh = new Set(definitions.mesh.map(({ id }) => id));
        return joined.passive().flatMap(({ definition }) => (mesh.has(definition.id) ? definition : []));
      },
      sharedPorts: (network) => ports.sharedPorts(network),
      nameOf,
      dataplane,
    }),
  );
  const names = features.add(
    new NamesFeature({
      resolve: ({ overlay, endpoint }, name) =>
        services.resolve(overlay, name, driverStore.endpoints.get(endpoint)?.servicesVni),
      reverse: ({ overlay }, ip) => services.reverse(overlay, ip),
      log,
    }),
  );
  const guests = new Guests({
    self: config.nodeName,
    stateDir: config.stateDir,
    view: reconciler.view,
    networks: local,
    joined: () => joined.list(),
    log,
  });
  features.add({ routes: guestRoutes(guests) });
  joined.onChange(() => guests.announce());
  // These endpoints have no names, so they come after the containers and guests, whose first records must be complete.
  forwarding.restore(joined.list());
  const ports: PortsFeature = openPorts({
    running,
    state,
    networks: networks.open,
    reconciler,
    view: namesCache.view,
    store: driverStore,
    dataplane,
    gateway: { refresh: () => gateway.refresh(), exitsOf: (network) => gateway.exitsOf(network) },
    whyNoGateway: (network) => gateway.whyNoGateway(network),
    log,
  });
  const conntrack = features.add(
    new HostConntrack({
      portRules: (family) => natRulesOf(ports.chains(family)),
      linked: hostLinkRoutes,
      log,
    }),
  );
  // The gateway removes the rules of mesh ports that are not reserved, which would reset their connections.
  await ports.publisher.restore();
  const gateway = features.add(
    new GatewayFeature({
      onLinkOpen: () => isolation.refresh(),
      running,
      dataplane,
      networks: () => gatewayNetworks({ joined, definitions, store: driverStore, view: reconciler.view }),
      hosts: () => [...liveAddresses(swim).values()],
      hostsVersion: () => swim.version,
      chains: (family) => ports.chains(family),
      addresses: () => ports.addresses(),
      onNatChange: (change) => conntrack.rulesChanged(change),
      endpoints: driverStore.endpoints,
      isHeld: (network, ip) => reconciler.view.ipOwner(definitions.find(network)?.vni ?? 0, ip) !== undefined,
      log,
    }),
  );
  features.add(ports);
  namesCache.changed.watch(() => ports.touch());
  await ports.publisher.follow();
  exitsOf = (network) => gateway.exitsNow(network);
  joined.onChange(() => {
    void gateway.refresh();
    ports.touch();
  });
  await gateway.refresh();
  await conntrack.start();
  const sourceRouting = features.add(
    new SourceRouting({
      endpoints: driverStore.endpoints,
      network: (id) => definitions.find(id),
      exitsOf: (network) => gateway.exitsNow(network),
    }),
  );
  return {
    ...below,
    ...recovered,
    containerFile,
    networks,
    addresses,
    isolation,
    names,
    services,
    gateway,
    sourceRouting,
    conntrack,
    ports,
  };
}
