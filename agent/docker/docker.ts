/**
 * Connects the parts that deal with Docker: the event watcher, the plugin's socket and the reconciler. A host without
 * Docker works too, so nothing here fails because of a missing Docker. The plugin opens its socket before Docker
 * starts, so that it is there for containers that start with the host.
 */
import { basename } from 'node:path';
import { route } from '../api/route.ts';
import type { Route } from '../api/route.ts';
import { everySeconds } from '../base/beat.ts';
import { wallMs } from '../base/clock.ts';
import { systemRng } from '../base/entropy.ts';
import type { AddressHolder } from '../ipam/interface.ts';
import type { Finding } from '../base/finding.ts';
import type { Log } from '../base/log.ts';
import type { Networks } from '../networks/interface.ts';
import type { NamedContainer, NamingNetwork } from '../names/feature.ts';
import { DockerApi } from './client/api.ts';
import { EventStream } from './client/events.ts';
import type { Attachment, DockerNetwork } from './client/schemas.ts';
import type { DriverStore } from './driver/driver-store.ts';
import type { DriverAddresses, DriverDeps, PortPublisher } from './driver/deps.ts';
import { IpamDriver } from './driver/ipam-driver.ts';
import { DockerEndpoints } from './driver/docker-endpoints.ts';
import { DockerNetworks } from './driver/docker-networks.ts';
import { DockerReconciler } from './driver/reconcile.ts';
import { Resolver } from './driver/resolver.ts';
import { addressOf } from './driver/subnets.ts';
import { PluginSocket } from './driver/plugin-socket.ts';
import { startPlugin } from './driver/server.ts';
import { ContainerStarter } from './failed-starts.ts';
import { LostInterfaces } from './lost-interfaces.ts';
import { mirrorApi } from './mirror/api.ts';
import { DockerMirror } from './mirror/mirror.ts';
import { isNetAdmin } from './net-admin.ts';
import { publishedRanges } from '../endpoints/published-ranges.ts';
import type { LostInterface } from './schemas.ts';
import { watchSwarmVips } from './swarm-vips.ts';
import type { SwarmVip } from './swarm-vips.ts';
import type { ContainerFile } from './watcher/container-file.ts';
import { DockerWatcher } from './watcher/watcher.ts';

/** Interval of reconciliation without a trigger. */
const RECONCILE_SECONDS = 60;
/** Retry interval for the default socket. */
const RETRY_MS = 10_000;

export interface DockerOptions {
  /** The plugin's socket; undefined disables the driver. */
  readonly plugin: { readonly path: string; readonly isDefault: boolean } | undefined;
  /** Docker's own socket; undefined disables the client. */
  readonly socket: string | undefined;
  readonly scope: 'local' | 'global';
  /** Stays open. */
  readonly store: DriverStore;
  readonly containerFile?: ContainerFile | undefined;
  readonly sealingProblem: () => string | undefined;
  readonly networks: Networks;
  /** Whether overlayd creates and removes Docker networks; by default it does not. */
  isMirroring?(): boolean;
  /** True if the operator attached a TAP to the network with this ID. */
  isAttached?(id: string): boolean;
  readonly addresses: DriverAddresses;
  /** Name of the network that a TAP belongs to. */
  tapNetwork(interfaceName: string): string | undefined;
  /** Address families by which this host, as the gateway of the network, by id, leads out of it; by default none. */
  exitsOf?(network: string): Promise<readonly (4 | 6)[]>;
  /** A container that may be about to start joins a network, in this network namespace. */
  onJoin?(sandbox: string, network: NamingNetwork): Promise<void>;
  /** A container no longer uses these addresses. They are released when the promise resolves. */
  onLeft?(ips: readonly string[]): Promise<void>;
  readonly ports: PortPublisher;
  /** True if the TAP of the endpoint with this ID is open, which is the default. */
  hasInterface?(endpoint: string): boolean;
  readonly recoverTap?: DriverDeps['recoverTap'];
  /** Virtual addresses of swarm's services on overlayd networks. */
  onSwarmVips?(vips: readonly SwarmVip[]): void;
  /** All of Docker's networks, whenever they were read. */
  onNetworks?(networks: readonly DockerNetwork[]): void;
  /** All containers on overlayd networks. */
  onContainers?(containers: readonly NamedContainer[]): void;
  readonly log: Log;
  readonly retryMs?: number;
}

export interface DockerSide {
  /** Undefined if there is no driver, or not yet. */
  readonly driver: { readonly name: string; readonly path: string } | undefined;
  /** Undefined if there is no driver, and in swarm mode, where a manager creates the networks. */
  readonly mirror: DockerMirror | undefined;
  readonly routes: readonly Route[];
  /** Whether an endpoint's container may change its own addresses. Throws OverlaydError if Docker does not answer. */
  isNetAdmin(endpoint: string): Promise<boolean>;
  /** Running containers that have lost their interface. */
  lostInterfaces(): LostInterface[];
  findings(): Finding[];
  limits(): Finding[];
  tick(): void;
  close(): Promise<void>;
}

/** Throws OverlaydError if the plugin's socket was configured explicitly and cannot be opened. */
export async function openDocker(options: DockerOptions): Promise<DockerSide> {
  const { store, networks, log, socket } = options;
  const api = socket === undefined ? undefined : new DockerApi(socket);
  // Docker may call the driver before there is a watcher.
  let watcher: DockerWatcher | undefined = undefined;
  const isDockerUp = (): boolean => watcher?.isConnected === true;
  const driver = options.plugin && (await openDriver(options, options.plugin, { docker: api, isDockerUp }));
  const starter = api && options.plugin && new ContainerStarter(api, driverName(options.plugin.path), log);
  const lost =
    driver &&
    new LostInterfaces({
      store,
      isOpen: (endpoint) => options.hasInterface?.(endpoint) ?? true,
      isDockerUp,
      failureOf: (endpoint) => driver.reconciler.failureOf(endpoint),
      reopen: (endpoint) => driver.reconciler.reopen(endpoint),
    });
  const mirror =
    driver && options.plugin && options.scope === 'local'
      ? new DockerMirror({
          api,
          driver: driverName(options.plugin.path),
          networks,
          isEnabled: () => driver.pluginSocket.isOpen && options.isMirroring?.() === true,
          overlayOf: (id) => store.networks.get(id)?.overlay?.id,
          isAttached: (id) => options.isAttached?.(id) ?? false,
          log,
        })
      : undefined;
  const reconcile = async (found: readonly DockerNetwork[]): Promise<void> => {
    options.onNetworks?.(found);
    if (driver?.pluginSocket.isOpen !== true) return;
    await driver.reconciler.reconcile(found);
    mirror?.setFound(found);
    void starter?.startFailed(found);
  };
  watcher =
    api &&
    new DockerWatcher({
      api,
      file: options.containerFile,
      tapNetwork: (name) => options.tapNetwork(name),
      driverNetwork: (id) => driver && store.networks.get(id)?.overlay?.name,
      describeMac: (network, mac, info) => networks.describeMac(network, mac, info),
      portsOf: (endpoint) => publishedRanges(store.endpoints.get(endpoint)?.published ?? []),
      onContainers: (network, containers) => options.addresses.name?.(network, holdersOf(containers)),
      onDetails: (containers) => {
        lost?.setContainers(containers);
        options.onContainers?.(containers);
      },
      onNetworks: reconcile,
      log,
    });
  const events = api && watcher && new EventStream(api, watcher, log);
  networks.onChange(() => {
    watcher?.refresh();
    if (isDockerUp()) void mirror?.sync();
  });
  driver?.pluginSocket.onOpen(() => watcher?.refresh());
  const stopLooking = everySeconds(RECONCILE_SECONDS, () => watcher?.refresh());
  const stopVips =
    api && options.scope === 'global'
      ? watchSwarmVips({
          api,
          networks: () =>
            Array.from(store.networks.values()).flatMap(({ id: docker, overlay }) =>
              overlay === undefined ? [] : { docker, id: overlay.id },
            ),
          onVips: (vips) => options.onSwarmVips?.(vips),
        })
      : undefined;
  const { plugin } = options;
  return {
    get driver() {
      return driver?.pluginSocket.isOpen === true && plugin
        ? { name: driverName(plugin.path), path: plugin.path }
        : undefined;
    },
    mirror,
    routes: [route(mirrorApi.cleanUp, () => mirror?.cleanUp() ?? { removed: [], inUse: [] })],
    async isNetAdmin(endpoint) {
      const network = store.endpoints.get(endpoint)?.network;
      return api !== undefined && network !== undefined && isNetAdmin(api, network, endpoint);
    },
    lostInterfaces: () => lost?.list() ?? [],
    findings: () => [watcher, lost, mirror].flatMap((part) => part?.findings() ?? []),
    limits: () => watcher?.limits() ?? [],
    tick() {
      lost?.tick();
      mirror?.tick();
    },
    async close() {
      mirror?.close();
      lost?.close();
      stopLooking();
      stopVips?.();
      starter?.close();
      // Stops accepting calls, and finishes those in progress.
      await driver?.pluginSocket.close();
      watcher?.close();
      await events?.close();
      driver?.resolver.close();
      driver?.networks.close();
      api?.close();
    },
  };
}

function holdersOf(containers: readonly Attachment[]): AddressHolder[] {
  return containers.flatMap(({ Name: name, IPv4Address, IPv6Address }) =>
    [IPv4Address, IPv6Address].flatMap((address) =>
      name === '' || address === '' ? [] : [{ name, ip: addressOf(address) }],
    ),
  );
}

/** Docker names the driver after the socket's file. */
function driverName(path: string): string {
  return basename(path, '.sock');
}

interface Driver {
  readonly pluginSocket: PluginSocket;
  readonly resolver: Resolver;
  readonly networks: DockerNetworks;
  readonly reconciler: DockerReconciler;
}

async function openDriver(
  options: DockerOptions,
  plugin: NonNullable<DockerOptions['plugin']>,
  client: Pick<DriverDeps, 'docker' | 'isDockerUp'>,
): Promise<Driver | undefined> {
  const { store, networks, addresses, scope, sealingProblem, log } = options;
  addresses.restore?.(store.claimed());
  const deps: DriverDeps = {
    store,
    exitsOf: async (network) => (await options.exitsOf?.(network)) ?? [],
    onLeft: (ips) => options.onLeft?.(ips) ?? Promise.resolve(),
    onJoin: (sandbox, network) => options.onJoin?.(sandbox, network) ?? Promise.resolve(),
    ...(options.recoverTap && { recoverTap: options.recoverTap }),
    networks,
    addresses,
    ...client,
    driverName: driverName(plugin.path),
    scope,
    sealingProblem,
    rng: systemRng(),
    now: wallMs,
    log,
  };
  const resolver = new Resolver(deps);
  const endpoints = new DockerEndpoints(deps, resolver);
  const ipam = new IpamDriver(deps, resolver, endpoints);
  const dockerNetworks = new DockerNetworks(deps, resolver, endpoints, ipam);
  const reconciler = new DockerReconciler(deps, { networks: dockerNetworks, endpoints, ipam, resolver });
  await reconciler.restore();
  const drivers = { networks: dockerNetworks, endpoints, ipam, ports: options.ports, scope };
  const pluginSocket = new PluginSocket(() => startPlugin(drivers, plugin.path, log), log);
  const isThere = await pluginSocket.open(plugin, options.retryMs ?? RETRY_MS);
  return isThere ? { pluginSocket, resolver, reconciler, networks: dockerNetworks } : undefined;
}
