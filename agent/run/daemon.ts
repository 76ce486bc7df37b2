/**
 * Starts the daemon by opening its features in order: first those that can conflict with other processes (TAPs,
 * ports), last those that make it visible. If one fails, the earlier ones are closed in reverse order, and the first
 * error is thrown.
 */
import { State } from '../../proto/state/replica/state.ts';
import { route } from '../api/route.ts';
import { startApi } from '../api/server.ts';
import { monotonicMs, wallMs } from '../base/clock.ts';
import { systemRng } from '../base/entropy.ts';
import type { Log } from '../base/log.ts';
import { Notices } from '../base/notices.ts';
import { openIdentity } from '../clones/copied-state.ts';
import { watchForOriginal } from '../clones/feature.ts';
import { readIdentitiesFile } from '../config/identities-file.ts';
import { HOST_LINK } from '../config/defaults.ts';
import type { RunConfig } from '../config/run-config.ts';
import type { RunningConfig } from '../config/running.ts';
import { HostConntrack } from '../conntrack/host.ts';
import { verifier } from '../crypto/ed25519.ts';
import { CaptureFeature } from '../capture/feature.ts';
import { openDataplaneFeature } from '../dataplane/feature.ts';
import { openDocker } from '../docker/docker.ts';
import { openDriverStore } from '../docker/driver/driver-store.ts';
import { ContainerFile } from '../docker/watcher/container-file.ts';
import { TapRecovery } from '../docker/tap-recovery.ts';
import { doctorRoutes } from '../doctor/api.ts';
import { AdoptionFeature } from '../enrolment/adoption.ts';
import { ClusterFeature } from '../enrolment/feature.ts';
import { prepareCluster } from '../enrolment/start.ts';
import { ExplainFeature } from '../explain/feature.ts';
import { explainNetworks } from '../explain/networks.ts';
import { FeatureStack } from '../feature/stack.ts';
import { Forwarding } from '../forwarding/feature.ts';
import { GatewayFeature } from '../gateway/feature.ts';
import { natRulesOf } from '../gateway/nat-changes.ts';
import { IsolationFeature } from '../gateway/isolation/feature.ts';
import { SourceRouting } from '../gateway/source-routing.ts';
import { gatewayNetworks } from '../gateway/networks.ts';
import { Gossip } from '../gossip/gossip.ts';
import { liveAddresses } from '../gossip/members.ts';
import { openSwim } from '../gossip/open-swim.ts';
import type { NotReady } from '../gossip/readiness.ts';
import { IdentityFeature } from '../identity/feature.ts';
import { PinFile } from '../identity/pin-file.ts';
import { RevocationFile } from '../identity/revocation-file.ts';
import type { DescriptorStore } from '../io/descriptor-store.ts';
import { openToGroup, socketGroup } from '../io/socket-group.ts';
import { AddressesFeature } from '../ipam/feature.ts';
import { KeyringFeature } from '../keyring/feature.ts';
import { GossipKeys } from '../keyring/gossip-keys.ts';
import { ListingsFeature } from '../listings/feature.ts';
import { Metrics } from '../metrics/registry.ts';
import type { Health, Site } from '../metrics/server.ts';
import { announceHost } from '../networks/announce.ts';
import { NamesFeature } from '../names/feature.ts';
import type { NamedContainer } from '../names/feature.ts';
import { ClusterSubnets } from '../networks/cluster-subnets.ts';
import { NetworksFeature } from '../networks/feature.ts';
import { hostLinkRoutes } from '../networks/local-routes.ts';
import { TapFilter } from '../networks/tap-filter.ts';
import { Page } from '../page/page.ts';
import type { PortsFeature } from '../ports/feature.ts';
import { openPorts } from '../ports/open-ports.ts';
import { openDownHosts } from '../peers/down-hosts.ts';
import { PeerLinks } from '../peers/links.ts';
import type { PeerLinksOptions } from '../peers/links.ts';
import { openTapMtus } from '../peers/tap-mtus.ts';
import { RemovalFeature } from '../removal/feature.ts';
import { ServicesFeature } from '../services/feature.ts';
import { guestRoutes } from '../services/guests-api.ts';
import { Guests } from '../services/guests.ts';
import { NamesCache } from '../services/names-cache.ts';
import { StatusFeature } from '../status/feature.ts';
import { nextEpoch } from '../store/epoch.ts';
import { claimStateFolder } from './state-folder.ts';
import { KnownPeers } from '../store/known-peers.ts';
import type { HostAddress } from '../underlay/host-address.ts';
import { openHostAddress } from '../underlay/open-host-address.ts';
import { configApi } from './config-api.ts';
import { announceDeparture } from './departure.ts';
import { waitForFirstSync } from './first-sync.ts';
import { dataplaneOptions } from './dataplane-options.ts';
import { MetricsListener } from './metrics-listener.ts';
import type { Daemon } from './report-schema.ts';
import { listedRoutes } from './routes.ts';
import { startupReport } from './startup-report.ts';

/** `descriptors`: left open by an earlier run. Throws OverlaydError after cleaning up. */
export async function startDaemon(
  config: RunConfig,
  descriptors: DescriptorStore,
  log: Log,
): Promise<Daemon> {
  const features = new FeatureStack(log);
  try {
    return await start(config, descriptors, log, features);
  } catch (error) {
    await features.close().catch(() => undefined);
    throw error;
  }
}

async function start(
  config: RunConfig,
  descriptors: DescriptorStore,
  log: Log,
  features: FeatureStack,
): Promise<Daemon> {
  let fail: (error: Error) => void = () => undefined;
  const failed = new Promise<Error>((resolve) => {
    fail = resolve;
  });
  const running: RunningConfig = { now: config };
  const notices = new Notices();
  features.add({ findings: () => notices.recent(monotonicMs()) });
  const group = socketGroup(config.socketGroup);
  features.add(claimStateFolder(config.stateDir));
  // Read first, so that an unreadable file does not leave the host half started.
  const clusterStart = prepareCluster(config);
  const keys = new GossipKeys(config, log, clusterStart.mode);
  const { identity, original } = await openIdentity({ config, keys, log });
  const { identitiesFile } = config;
  const listed = identitiesFile === undefined ? undefined : readIdentitiesFile(identitiesFile);

  let networkTaps = (): string[] => [];
  features.add(new TapFilter({ dataPort: config.dataPort, taps: () => networkTaps(), log }));
  const tapMtus = openTapMtus(config, log);
  const options = { ...dataplaneOptions(config, tapMtus), descriptors };
  const { dataplane } = features.add(await openDataplaneFeature(config, options, fail, log));
  // Bound before other hosts learn of this one; otherwise a port conflict would look to them like a crash.
  const metrics = new Metrics();
  let health: Health | undefined = undefined;
  let page: Site | undefined = undefined;
  features.add(
    await MetricsListener.open(config.metricsAddr, { metrics, health: () => health, site: () => page, log }),
  );

  const driverStore = openDriverStore(config.stateDir, log);
  features.add({ close: () => driverStore.close() });
  // Before gossip starts, so that other hosts never see this run without its containers.
  const tapRecovery = features.add(new TapRecovery({ descriptors, workers: config.workers, log }));
  await tapRecovery.recoverAll(driverStore.specs());

  const epoch = nextEpoch(config.stateDir, wallMs());
  const pins = new PinFile(config.stateDir, log);
  const revocations = new RevocationFile(config.stateDir, log);
  const state = new State(
    { node: config.nodeName, epoch },
    {
      rng: systemRng(),
      wall: wallMs,
      signer: identity.signer,
      verifier,
      identities: { listed, pins: pins.read() },
      revocations: revocations.read(),
    },
  );
  announceHost(monotonicMs(), config, dataplane.taps, state);
  const onReached = (ip: string): void => hostAddress.reached(ip);
  const swim = openSwim({ config, state, epoch, sealing: keys.sealing, onReached });
  const known = new KnownPeers(config.stateDir, wallMs(), log);
  const gossip = features.add(
    await Gossip.open({ config, swim, state, known, keys, onFailure: fail, notices, log }),
  );
  const forwarding = features.add(
    new Forwarding({ config, state, records: gossip.changed.records, dataplane, notices, log }),
  );
  const { reconciler } = forwarding;
  const keyring = features.add(
    new KeyringFeature({ config, keys, swim, state, onAnnounce: () => gossip.touch(), log }),
  );
  const cluster = features.add(
    new ClusterFeature({ config, clusterStart, identity, state, gossip, keys, keyring, stop: fail, log }),
  );
  const { control: identities } = features.add(
    new IdentityFeature({
      self: config.nodeName,
      selfKey: identity.signer.publicKey,
      state,
      swim,
      file: revocations,
      enrolment: cluster.node,
      pins,
      addresses: () => liveAddresses(swim),
      renewGossipKey: () => keyring.renew(),
      log,
    }),
  );
  gossip.changed.records.watch((changes) => features.handleChanges(changes));
  const clone = features.add(watchForOriginal({ config, keys, log }, original, fail));

  let networksHere: PeerLinksOptions['networks'] = () => config.networks;
  const links = features.add(
    new PeerLinks({
      running,
      gossip,
      state,
      reconciler,
      dataplane,
      sealing: keys.sealing,
      staticKeys: identity.tunnelKeys,
      tapMtus,
      networks: () => networksHere(),
      log,
    }),
  );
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
  const { definitions, configured, guard, joined, local } = networks.open;
  features.add(new ClusterSubnets(definitions, dataplane, log));
  networksHere = () => [...joined.list(), ...joined.passive().map(({ definition }) => definition)];
  networkTaps = () => joined.list().flatMap(({ tap }) => tap ?? []);
  links.refresh();
  const isolation = features.add(new IsolationFeature({ running, swim, known, joined, log }));
  const { signer } = identity;
  const hostAddress: HostAddress = features.add(
    openHostAddress({
      running,
      gossip,
      dataplane,
      links,
      state,
      signer,
      taps: () => [HOST_LINK, ...joined.list().map(({ tap }) => tap)],
      log,
    }),
  );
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
  // The stop is announced while gossip and the data path still run. Calls from Docker have ended by then.
  const hasMeshPorts = (): boolean => ports.addresses().length > 0;
  features.add(announceDeparture({ gossip, joined, reconciler, hasMeshPorts, isCopy: () => clone.isCopy }));
  const remembered: NamesCache = features.add(
    new NamesCache({
      self: config.nodeName,
      stateDir: config.stateDir,
      view: reconciler.view,
      vnis: () => networksHere().map(({ vni }) => vni),
      servicesOf: (vni) => services.vipHolders(vni),
      hasRecordsOf: (vni, owner) => state.hasRecordsOf(vni, owner),
      isAlive: (host) => swim.member(host)?.state === 'alive',
      onChange: () => {
        services.refresh();
        ports.touch();
      },
      log,
    }),
  );
  const services: ServicesFeature = features.add(
    new ServicesFeature({
      view: remembered.view,
      restored: (vni) => remembered.restoredServices(vni),
      version: () => reconciler.version,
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
  joined.onChange(() => services.refresh());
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
  services.refresh();
  const ports: PortsFeature = openPorts({
    running,
    state,
    networks: networks.open,
    reconciler,
    view: remembered.view,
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
  let containersHere: readonly NamedContainer[] = [];
  const docker = features.add(
    await openDocker({
      plugin: config.dockerPlugin,
      socket: config.dockerSocket,
      scope: config.dockerScope,
      store: driverStore,
      containerFile,
      sealingProblem: () => (keys.isEncrypted ? undefined : 'this host has no keyring'),
      networks: local,
      isMirroring: () => ({ on: true, off: false, auto: cluster.isClosed() })[running.now.dockerNetworks],
      isAttached: (id) => joined.isAttachedByHand(id),
      addresses,
      tapNetwork: (name) => joined.list().find(({ tap }) => tap === name)?.name,
      exitsOf: async (network) => {
        await networks.firstRecords();
        return gateway.exitsOf(network);
      },
      ports: ports.publisher,
      onLeft: (ips) => conntrack.containerLeft(ips),
      hasInterface: (endpoint) => local.hasInterface(endpoint),
      recoverTap: (endpoint) => tapRecovery.recover(endpoint),
      onJoin: (sandbox, network) => names.expect(sandbox, network),
      onNetworks: (found) => isolation.setDockerNetworks(found),
      onSwarmVips: (vips) =>
        services.setVips(
          vips.flatMap(({ network, ...vip }) => {
            const vni = definitions.find(network)?.vni;
            return vni === undefined ? [] : { vni, ...vip };
          }),
        ),
      onContainers: (containers) => {
        names.setContainers(containers);
        containersHere = containers;
        ports.setContainers(containers);
        sourceRouting.setContainers(containers);
      },
      log,
    }),
  );
  guard.askBy((endpoint) => docker.isNetAdmin(endpoint));
  networks.useDocker(docker.mirror);
  networks.dropForgotten();

  const downHosts = features.add(openDownHosts(config.stateDir, state, gossip, log));
  isolation.includeDownHosts(downHosts);
  features.add(new AdoptionFeature({ swim, state, cluster, downHosts }));
  features.add(new RemovalFeature({ state, gossip, identities, keyring, addresses, log }));
  features.add(new CaptureFeature({ dataplane, networks: () => joined.list(), nameOf }));
  features.add(
    new ExplainFeature({
      self: config.nodeName,
      dataplane,
      view: reconciler.view,
      networks: () => explainNetworks(joined, definitions, gateway.networks()),
      containers: () => containersHere,
      hasHostLink: config.hasHostLink,
      dataPort: config.dataPort,
      state,
      swim,
      local,
      links,
      downHosts,
      gossip,
    }),
  );

  const notReady = (): NotReady | undefined =>
    identities.revokedSelf() === undefined ? (cluster.notReady() ?? gossip.notReady()) : 'revoked';
  features.add(
    new ListingsFeature({ gossip, identities: state.identities, networks, services, notReady, log }),
  );
  features.add(
    new StatusFeature({
      running,
      swim,
      gossip,
      state,
      dataplane,
      reconciler,
      definitions,
      joined: () => joined.list(),
      links,
      downHosts,
      networks: () => networks.view.list(),
      isSealing: () => joined.list().some(({ encrypted }) => encrypted),
      notReady,
      cluster: () => cluster.info(),
      gossipEncryption: () => keyring.summary(),
      identity: () => {
        const revoked = identities.revokedSelf();
        return { identity: identities.fingerprint, ...(revoked !== undefined && { revoked }) };
      },
      echoes: () => links.watch.status(),
      lostInterfaces: () => docker.lostInterfaces(),
      joinProblems: gossip.joinProblems,
      hostAddress,
    }),
  );
  features.add({ routes: [route(configApi.show, () => running.now.settings)] });
  features.add({ routes: doctorRoutes(() => features.findings()) });
  if (containerFile?.restored.macs.length) await waitForFirstSync(gossip, state, names);
  metrics.add(features.metrics);
  health = { heartbeatAgeMs: () => dataplane.heartbeatAgeMs(), notReady };
  page = new Page(features.routes, features.metrics);
  features.add(await startApi(listedRoutes(features.routes), config.socket, log));
  if (group !== undefined) await openToGroup(config.socket, group, log);
  return {
    failed,
    heartbeatAgeMs: () => dataplane.heartbeatAgeMs(),
    report: () =>
      startupReport({
        config: running.now,
        dataplane,
        docker,
        cluster: cluster.info(),
        gossipEncryption: keyring.summary(),
        tapOf: (name) => configured.tapOf(name),
      }),
    firstInvitation: () => cluster.firstInvitation(),
    config: () => running.now,
    reload: (next) =>
      features.reload(next, () => {
        running.now = next;
      }),
    stop: (closing) => features.close(closing),
  };
}
