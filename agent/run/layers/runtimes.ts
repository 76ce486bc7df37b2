/** Opens the runtimes layer: the adapters that turn containers and machines into endpoints. */
import { setTimeout as pause } from 'node:timers/promises';
import { AttachmentsFeature } from '../../runtimes/attachments/feature.ts';
import { reportOtherInterfaces } from '../../runtimes/attachments/other-interfaces.ts';
import { openAttachmentsRuntime } from '../../runtimes/attachments/runtime.ts';
import type { AttachmentsRuntime } from '../../runtimes/attachments/runtime.ts';
import { openDocker } from '../../runtimes/docker/docker.ts';
import type { DockerSide } from '../../runtimes/docker/docker.ts';
import { openDockerRuntime } from '../../runtimes/docker/runtime.ts';
import type { DockerRuntime } from '../../runtimes/docker/runtime.ts';
import type { StoppedSource } from '../../runtimes/engine-api/stopped.ts';
import type { PodServices } from '../../runtimes/kubernetes/pod-services.ts';
import { EndpointJournal } from '../../overlay/endpoints/endpoint-journal.ts';
import { TapRecovery } from '../../overlay/endpoints/tap-recovery.ts';
import { machineRoutes } from '../../runtimes/manual/api.ts';
import { Machines } from '../../runtimes/manual/machines.ts';
import { PluginsFeature } from '../../runtimes/plugins/feature.ts';
import { BridgeNames } from '../../runtimes/podman/bridge-names.ts';
import { HealthWatcher } from '../../runtimes/podman/health-watcher.ts';
import { podmanOptionFindings } from '../../runtimes/podman/network-options.ts';
import { StartChecks } from '../../runtimes/starts/start-checks.ts';
import { systemRng } from '../../platform/base/entropy.ts';
import type { Status } from '../../inspect/status/schemas.ts';
import type { DatapathLayer } from './datapath.ts';
import type { OverlayLayer, RecoveredEndpoints } from './overlay.ts';

/** Gossip carries a new record to all hosts within a few rounds. */
const SPREAD_MS = 1_000;

export interface RecoveredRuntimes extends RecoveredEndpoints {
  readonly runtimes: readonly [DockerRuntime, AttachmentsRuntime];
}

export interface RuntimesLayer extends OverlayLayer {
  readonly docker: DockerSide;
  /** Each runtime's search for the stopped containers of a network. */
  readonly stoppedSources: readonly StoppedSource[];
  /** The container runtime that asked for the attachment with this endpoint ID. */
  readonly attachedBy: (id: string) => string | undefined;
  /** Opens the network namespaces of containers. */
  readonly namespaces: AttachmentsRuntime['namespaces'];
  /** Present with `--kubernetes`. */
  readonly kubernetesStatus?: () => NonNullable<Status['kubernetes']>;
  readonly podServices?: PodServices;
}

export interface PodRuntime {
  readonly attachments: AttachmentsFeature;
  readonly plugins: PluginsFeature;
}

/** The pod (agent/run/pod.ts) provides this step, so that other hosts load none of its code. */
export type OpenKubernetes = (below: RuntimesLayer, runtime: PodRuntime) => RuntimesLayer;

/**
 * Reads the endpoints of the earlier run, and gets the descriptors of their TAPs back. Call it before gossip
 * starts, so that other hosts never see this run without its containers.
 */
export async function recoverRuntimes(below: DatapathLayer): Promise<RecoveredRuntimes> {
  const { config, descriptors, features, log } = below;

  const journal = features.add(new EndpointJournal(config.stateDir));
  const docker = features.add(openDockerRuntime(config, journal, log));
  const attachments = features.add(openAttachmentsRuntime(journal));

  const tapRecovery = features.add(new TapRecovery({ descriptors, log }));
  await tapRecovery.recoverAll(journal.restored);

  return { journal, tapRecovery, runtimes: [docker, attachments], runtimeNetworks: docker.store };
}

export async function openRuntimes(
  below: OverlayLayer,
  recovered: RecoveredRuntimes,
  openKubernetes: OpenKubernetes | undefined,
): Promise<RuntimesLayer> {
  const { config, running, features, log, keys, cluster } = below;
  const { networks, endpoints, addresses, isolation, services, gateway } = below;
  const { joined, local, definitions } = networks.open;
  const [dockerRuntime, attachmentsRuntime] = recovered.runtimes;

  const machines = new Machines({
    self: config.nodeName,
    endpoints,
    view: below.forwarding.reconciler.view,
    joined: () => joined.list(),
    checkUse: (name) => local.role.checkUse(name),
  });

  const attachedBy = (id: string): string | undefined => attachmentsRuntime.records.get(id)?.runtime;
  const startChecks = features.add(
    new StartChecks({
      self: config.nodeName,
      stateDir: config.stateDir,
      swim: below.swim,
      gossip: below.gossip,
      view: below.forwarding.reconciler.view,
      networks: local,
      hostsOn: (id) => {
        const network = definitions.resolve(id);
        return network === undefined ? [] : definitions.uses.of(network).map(({ host }) => host);
      },
      isConfigured: (id) => (definitions.resolve(id)?.definers.length ?? 0) > 0,
      endpoints,
      runtimeOf: ({ id, runtime }) => attachedBy(id) ?? runtime,
      isPresent: async ({ runtime, netns = '', netnsIdentity }) =>
        runtime !== attachmentsRuntime.name ||
        (await attachmentsRuntime.hasNamespace?.({ netns, netnsIdentity })) !== false,
      log,
    }),
  );

  const docker = features.add(
    await openDocker({
      runtime: dockerRuntime,
      plugin: config.dockerPlugin,
      scope: config.dockerScope,
      encryptionProblem: () => (keys.isEncrypted ? undefined : 'this host has no keyring'),
      isMirroring: () => ({ on: true, off: false, auto: cluster.isClosed() })[running.now.dockerNetworks],
      ownOrigin: (id) => {
        const origin = definitions.resolve(id)?.value.made;
        return origin?.creator === config.nodeName ? origin : undefined;
      },
      untilSpread: () => pause(below.otherHosts().length > 0 ? SPREAD_MS : 0),
      networks: local,
      joined,
      endpoints,
      addresses,
      conntrack: gateway.conntrack,
      isolation,
      services,
      startChecks,
      log,
    }),
  );

  const attachments = features.add(
    new AttachmentsFeature({
      runtime: attachmentsRuntime,
      endpoints,
      addresses,
      networks: local,
      startChecks,
      log,
    }),
  );
  const bridgeNames = features.add(new BridgeNames({ ...attachmentsRuntime, log }));
  below.names.runtimeNames.set((endpoint) => bridgeNames.namesOf(endpoint));
  await attachments.start();
  features.add(reportOtherInterfaces(attachmentsRuntime.namespaces, below.policy, log));

  const podman = features.add(
    new HealthWatcher({ socket: config.podmanSocket, attachments, endpoints, log }),
  );
  features.add({ findings: () => podmanOptionFindings(config.podmanSocket, local) });
  const plugins = features.add(
    new PluginsFeature({
      socket: config.socket,
      attachments,
      podman,
      bridgeNames,
      networks: local,
      rng: systemRng(),
      log,
    }),
  );

  features.add({ routes: machineRoutes(machines) });
  recovered.tapRecovery.closeUnused(endpoints.list());

  cluster.networks.set(below.admission);
  cluster.control.tryPending();

  const opened: RuntimesLayer = {
    ...below,
    docker,
    stoppedSources: [docker.stopped, ({ name }) => podman.stopped(name)],
    attachedBy,
    namespaces: attachmentsRuntime.namespaces,
  };
  return openKubernetes?.(opened, { attachments, plugins }) ?? opened;
}
