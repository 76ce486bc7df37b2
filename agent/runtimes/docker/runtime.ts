/**
 * The part of the Docker adapter that is opened before the endpoint store, to correct the endpoints of the
 * earlier run.
 */
import { existsSync } from 'node:fs';
import { setTimeout as pause } from 'node:timers/promises';
import type { Log } from '../../platform/base/log.ts';
import type { RunConfig } from '../../platform/config/run-config.ts';
import type { Endpoint } from '../../overlay/endpoints/endpoint.ts';
import type { EndpointJournal } from '../../overlay/endpoints/endpoint-journal.ts';
import type { Runtime } from '../../overlay/endpoints/feature.ts';
import { StateFile } from '../../platform/store/state-file.ts';
import { DockerApi } from '../engine-api/api.ts';
import type { DockerContainer } from '../engine-api/schemas.ts';
import { DriverStore } from './driver/driver-store.ts';
import { ContainerFile } from './watcher/container-file.ts';
import { LABELS_FILE } from './watcher/container-labels.ts';
import type { LabelsDeps } from './watcher/container-labels.ts';

export const RUNTIME = 'docker';
/** The address of Docker's embedded DNS resolver in each container. */
export const DOCKER_DNS: Endpoint['dns'] = { intercept: '127.0.0.11', upstream: '127.0.0.11' };

export interface DockerRuntime extends Runtime {
  /** Containers of the earlier run are still running. */
  readonly hasContainers: boolean;
  readonly store: DriverStore;
  /** Both are undefined if overlayd may not use Docker's API. */
  readonly api: DockerApi | undefined;
  readonly containerFile: ContainerFile | undefined;
  readonly labelsFile: LabelsDeps['labelsFile'];
  close(): void;
}

export function openDockerRuntime(
  { stateDir, dockerSocket }: Pick<RunConfig, 'stateDir' | 'dockerSocket'>,
  journal: EndpointJournal,
  log: Log,
): DockerRuntime {
  const store = new DriverStore(journal, log);
  const api = dockerSocket === undefined ? undefined : new DockerApi(dockerSocket);
  const containerFile = api && new ContainerFile(stateDir, log);
  const running = new Set(
    containerFile?.containers.flatMap(({ attached }) =>
      Object.values(attached).map(({ endpoint }) => endpoint),
    ),
  );
  journal.amend(RUNTIME, (endpoint) => {
    const { id, link, netns, workload } = endpoint;
    if (link === 'shared') return running.has(id) ? endpoint : undefined;
    // The queries of running containers are intercepted from the start, even before the watcher has described
    // them.
    const isIntercepted = api !== undefined && netns !== undefined && existsSync(netns);
    return {
      ...endpoint,
      workload: running.has(id) ? workload : undefined,
      ...(isIntercepted && { dns: DOCKER_DNS }),
    };
  });
  return {
    name: RUNTIME,
    hasContainers: journal.restored.some(
      ({ runtime, workload, dns }) => runtime === RUNTIME && (workload ?? dns) !== undefined,
    ),
    claimed: [...store.claimed()],
    isNetAdmin: async ({ id, runtimeNetwork = '' }) =>
      api !== undefined && isNetAdmin(api, runtimeNetwork, id),
    store,
    api,
    containerFile,
    labelsFile: new StateFile(stateDir, LABELS_FILE, log),
    close: () => api?.close(),
  };
}

// Checks whether a container may change addresses and routes of its network namespace: it has CAP_NET_ADMIN,
// or a container that shares the namespace has (`--network container:NAME`, such as keepalived beside a
// server). CAP_NET_RAW, which all containers have, is enough to announce an address, so an announcement alone
// proves nothing.

/** While a container starts, Docker shows its endpoint without it. */
const LOOKS_MS = [0, 50, 200, 700] as const;

/** Throws OverlaydError when Docker does not answer. */
export async function isNetAdmin(
  api: Pick<DockerApi, 'network' | 'container' | 'sharing'>,
  network: string,
  endpoint: string,
): Promise<boolean> {
  const id = await containerOf(api, network, endpoint);
  if (id === undefined) return false;
  if (hasCapability(await api.container(id))) return true;
  for (const other of await api.sharing(id)) if (hasCapability(await api.container(other))) return true;
  return false;
}

async function containerOf(
  api: Pick<DockerApi, 'network'>,
  network: string,
  endpoint: string,
): Promise<string | undefined> {
  for (const waitMs of LOOKS_MS) {
    await pause(waitMs, undefined, { ref: false });
    const { Containers = {} } = (await api.network(network)) ?? {};
    const found = Object.entries(Containers).find(([, { EndpointID }]) => EndpointID === endpoint);
    if (found !== undefined && !found[0].startsWith('ep-')) return found[0];
  }
  return undefined;
}

function hasCapability({ HostConfig: { Privileged, CapAdd, CapDrop } }: DockerContainer): boolean {
  const has = (list: readonly string[], name: string): boolean =>
    list.some((each) => each.toUpperCase().replace(/^CAP_/, '') === name);
  return Privileged || has(CapAdd, 'NET_ADMIN') || (has(CapAdd, 'ALL') && !has(CapDrop, 'NET_ADMIN'));
}
