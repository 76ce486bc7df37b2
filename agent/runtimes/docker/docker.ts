/**
 * Opens the Docker adapter: the event watcher, the plugin's socket and the reconciler. A host without Docker
 * works too, so nothing here fails because Docker is missing. The plugin opens its socket before Docker
 * starts, so that it is there for containers that start with the host.
 */
import { basename } from 'node:path';
import type { NetworkOrigin } from '../../../proto/state/values/network.ts';
import { route } from '../../platform/api/route.ts';
import type { Route } from '../../platform/api/route.ts';
import { everySeconds } from '../../platform/base/beat.ts';
import { wallMs } from '../../platform/base/clock.ts';
import { systemRng } from '../../platform/base/entropy.ts';
import { FindingLog, limited } from '../../platform/base/findings/finding.ts';
import type { Finding } from '../../platform/base/findings/finding.ts';
import { polled, unwatchAll } from '../../platform/base/signal.ts';
import type { Unwatch } from '../../platform/base/signal.ts';
import type { IsolationFeature } from '../../overlay/gateway/isolation/feature.ts';
import type { JoinedNetworks } from '../../overlay/networks/local/joined.ts';
import type { ServicesFeature } from '../../overlay/services/feature.ts';
import { EventStream } from '../engine-api/events.ts';
import type { DockerNetwork } from '../engine-api/schemas.ts';
import { stoppedOn } from '../engine-api/stopped.ts';
import type { StoppedSource } from '../engine-api/stopped.ts';
import type { StartChecks } from '../starts/start-checks.ts';
import { checkAvailability } from './availability.ts';
import { bridgedProjects } from './compose-projects.ts';
import type { BridgedProject } from './compose-projects.ts';
import type { DriverDeps } from './driver/deps.ts';
import { DockerEndpoints } from './driver/docker-endpoints.ts';
import { DockerNetworks } from './driver/docker-networks.ts';
import { IpamDriver } from './driver/ipam-driver.ts';
import { PluginSocket } from './driver/plugin-socket.ts';
import { DockerReconciler } from './driver/reconcile.ts';
import { Resolver } from './driver/resolver.ts';
import { startPlugin } from './driver/server.ts';
import { ContainerStarter } from '../engine-api/failed-starts.ts';
import { LostInterfaces } from './lost-interfaces.ts';
import { mirrorApi } from './mirror/api.ts';
import { DockerMirror } from './mirror/mirror.ts';
import { remainingOptions } from './remaining-options.ts';
import type { DockerRuntime } from './runtime.ts';
import type { LostInterface } from './schemas.ts';
import { watchSwarmVips } from './swarm-vips.ts';
import { DockerWatcher } from './watcher/watcher.ts';

/** The interval of reconciliation when nothing triggers it. */
const RECONCILE_SECONDS = 60;
/** The interval in which lost interfaces are reopened, and in which the mirror's setting is read. */
const CHECK_SECONDS = 2;
/** The retry interval for the default socket. */
const RETRY_MS = 10_000;
/** The doctor needs the rest of its time to ask other hosts about the projects. */
const PROJECTS_MS = 3_000;

type Plugin = { readonly path: string; readonly isDefault: boolean };

export interface DockerOptions extends Pick<
  DriverDeps,
  'endpoints' | 'networks' | 'addresses' | 'conntrack' | 'scope' | 'encryptionProblem' | 'untilSpread' | 'log'
> {
  readonly runtime: DockerRuntime;
  /** The plugin's socket; undefined disables the driver. */
  readonly plugin: Plugin | undefined;
  readonly joined: Pick<JoinedNetworks, 'list' | 'isAttachedByHand'>;
  /** Whether overlayd creates and removes Docker networks. */
  readonly isMirroring: () => boolean;
  /** The origin of the network with this ID, if this host has created it. */
  readonly ownOrigin?: (id: string) => NetworkOrigin | undefined;
  readonly startChecks?: Pick<StartChecks, 'admit'>;
  readonly services?: Pick<ServicesFeature, 'setVips'>;
  readonly isolation?: Pick<IsolationFeature, 'setContainerBridges'>;
  readonly retryMs?: number;
}

export interface DockerSide {
  /** Undefined if there is no driver, or not yet. */
  readonly driver: { readonly name: string; readonly path: string } | undefined;
  /** Undefined if there is no driver, and in swarm mode, where a manager creates the networks. */
  readonly mirror: DockerMirror | undefined;
  readonly routes: readonly Route[];
  readonly stopped: StoppedSource;
  /** Running containers that have lost their interface. */
  lostInterfaces(): LostInterface[];
  /** Empty while Docker does not respond, which `findings` reports. */
  bridgedProjects(): Promise<BridgedProject[]>;
  findings(): Promise<Finding[]>;
  limits(): Finding[];
  close(): Promise<void>;
}

/** Throws OverlaydError if the plugin's socket was configured explicitly and cannot be opened. */
export async function openDocker(options: DockerOptions): Promise<DockerSide> {
  const { runtime, endpoints, networks, joined, services, plugin, log } = options;
  const { api, store } = runtime;
  const watcher =
    api &&
    new DockerWatcher({
      api,
      endpoints,
      networks,
      file: runtime.containerFile,
      labelsFile: runtime.labelsFile,
      tapNetwork: (name) => joined.list().find(({ tap }) => tap === name)?.name,
      driverNetwork: (id) => store.networks.get(id)?.overlay?.name,
      log,
    });
  const driver =
    plugin &&
    (await openDriver(options, plugin, watcher).catch((error: unknown) => {
      watcher?.close();
      throw error;
    }));
  const subscriptions: Unwatch[] = [];
  const optionLog = new FindingLog(log);
  const optionFindings = (): readonly Finding[] =>
    optionLog.replace(remainingOptions([...store.networks.values()], options.ownOrigin));
  if (watcher !== undefined) {
    subscriptions.push(
      watcher.networksRead.watch(() => void optionFindings()),
      watcher.networksRead.watch((found) => options.isolation?.setContainerBridges(namedBridges(found))),
      watcher.containersRead.watch(({ network, holders }) => options.addresses.name?.(network, holders)),
      networks.changed.watch(() => watcher.refresh()),
      everySeconds(RECONCILE_SECONDS, () => watcher.refresh()),
    );
  }
  if (api !== undefined && services !== undefined && options.scope === 'global')
    subscriptions.push(watchSwarmVips({ api, store, networks, services }));
  const events = api && watcher && new EventStream(api, watcher, log);
  return {
    get driver() {
      return driver?.socket.isOpen === true ? { name: driver.name, path: driver.path } : undefined;
    },
    mirror: driver?.mirror,
    routes: [route(mirrorApi.cleanUp, () => driver?.mirror?.cleanUp() ?? { removed: [], inUse: [] })],
    stopped: stoppedSource(runtime, driver?.mirror),
    lostInterfaces: () => driver?.lost.list() ?? [],
    async bridgedProjects() {
      if (api === undefined || watcher?.isConnected !== true) return [];
      return bridgedProjects(api, AbortSignal.timeout(PROJECTS_MS)).catch(() => []);
    },
    async findings() {
      const absence = api === undefined ? [] : await checkAvailability(api.socket, store.networks.size > 0);
      const responds = absence.length === 0 && watcher?.isConnected === true;
      return [
        ...absence,
        ...(responds ? await watcher.strayLabels.findings() : []),
        ...limited(optionFindings()),
        ...[watcher, driver?.lost, driver?.mirror].flatMap((part) => part?.findings() ?? []),
      ];
    },
    limits: () => watcher?.limits() ?? [],
    async close() {
      unwatchAll(...subscriptions)();
      await driver?.close();
      watcher?.close();
      await events?.close();
    },
  };
}

function stoppedSource({ api, store }: DockerRuntime, mirror: DockerMirror | undefined): StoppedSource {
  return async ({ ids }) => {
    const isWanted = (id: string): boolean => ids.includes(store.networks.get(id)?.overlay?.id ?? '');
    if (![...store.networks.keys()].some(isWanted)) return [];
    if (api === undefined) throw new Error("overlayd may not use Docker's API");
    const found = (await api.networks()).filter(({ Id }) => isWanted(Id));
    const lists = [false, true].map((keepsNetwork) => {
      const networks = found.filter((each) => (mirror?.removes(each) !== true) === keepsNetwork);
      return stoppedOn(api, networks, { runtime: 'docker', keepsNetwork });
    });
    return (await Promise.all(lists)).flat();
  };
}

/** The interfaces of the bridge networks whose users have named them. */
function namedBridges(networks: readonly DockerNetwork[]): string[] {
  const bridges = networks.filter(({ Driver }) => Driver === 'bridge');
  return bridges.flatMap(({ Options }) => Options['com.docker.network.bridge.name'] ?? []);
}

interface Driver {
  readonly name: string;
  readonly path: string;
  readonly socket: PluginSocket;
  readonly lost: LostInterfaces;
  readonly mirror: DockerMirror | undefined;
  close(): Promise<void>;
}

/** Returns undefined if another daemon has the default socket. */
async function openDriver(
  options: DockerOptions,
  plugin: Plugin,
  watcher: DockerWatcher | undefined,
): Promise<Driver | undefined> {
  const { scope, startChecks: checks, log } = options;
  const { api, store } = options.runtime;
  // Docker names the driver after the socket's file.
  const name = basename(plugin.path, '.sock');
  const isDockerUp = (): boolean => watcher?.isConnected === true;
  const deps = {
    ...options,
    store,
    docker: api,
    starts: checks &&
      api &&
      watcher && {
        checks,
        named: api.named.bind(api),
        release: api.release.bind(api),
        labelsOf: watcher.labelsOf.bind(watcher),
      },
    isDockerUp,
    driverName: name,
    rng: systemRng(),
    now: wallMs,
  };
  const resolver = new Resolver(deps);
  const endpoints = new DockerEndpoints(deps, resolver);
  const ipam = new IpamDriver(deps, resolver, endpoints);
  const networks = new DockerNetworks(deps, resolver, endpoints, ipam);
  const reconciler = new DockerReconciler(deps, { networks, endpoints, ipam, resolver });
  await reconciler.restore();
  const socket = new PluginSocket(
    () => startPlugin({ networks, endpoints, ipam, scope }, plugin.path, log),
    log,
  );
  if (!(await socket.open(plugin, options.retryMs ?? RETRY_MS))) return undefined;

  const starter = api && new ContainerStarter(api, name, log);
  const lost = new LostInterfaces({
    store,
    endpoints: () => endpoints.list(),
    containers: () => watcher?.containers,
    isOpen: (id) => options.endpoints.isOpen(id),
    isDockerUp,
    lossOf: (id) => options.endpoints.losses.get(id),
    failureOf: (id) => reconciler.failureOf(id),
    reopen: (endpoint, isRunning) => reconciler.reopen(endpoint, isRunning),
  });
  const isMirroring = (): boolean => socket.isOpen && options.isMirroring();
  const mirror =
    scope === 'local'
      ? new DockerMirror({
          api,
          driver: name,
          networks: options.networks,
          isEnabled: isMirroring,
          mayUse: (network) => options.networks.role.mayUse(network),
          overlayOf: (id) => store.networks.get(id)?.overlay?.id,
          isAttached: (id) => options.joined.isAttachedByHand(id),
          stored: () => store.drained(),
          log,
        })
      : undefined;
  const unwatch = unwatchAll(
    everySeconds(CHECK_SECONDS, () => lost.check()),
    // A reload, or closing the cluster, can turn mirroring on or off.
    polled(isMirroring, CHECK_SECONDS).watch(() => void mirror?.sync()),
    options.networks.changed.watch(() => void (isDockerUp() && mirror?.sync())),
    socket.opened.watch(() => watcher?.refresh()),
  );
  watcher?.networksRead.watch(async (found) => {
    if (!socket.isOpen) return;
    await reconciler.reconcile(found);
    mirror?.setFound(found);
    void starter?.startFailed(found);
  });
  const close = async (): Promise<void> => {
    unwatch();
    for (const part of [mirror, lost, starter]) part?.close();
    // Stops accepting calls, and finishes those in progress.
    await socket.close();
    resolver.close();
    networks.close();
  };
  return { name, path: plugin.path, socket, lost, mirror, close };
}
