/** Reads from Docker the running Compose projects for which Compose has created a bridge network. */
import { COMPOSE_PROJECT, isOneOff } from '../../overlay/endpoints/service-role.ts';
import type { DockerApi } from '../engine-api/api.ts';
import { isRunning, nameOf } from '../engine-api/label-report.ts';
import type { DockerNetwork, LabelledContainer } from '../engine-api/schemas.ts';

const NETWORK_KEY = 'com.docker.compose.network';
const DIRECTORY = 'com.docker.compose.project.working_dir';
const FILES = 'com.docker.compose.project.config_files';

export interface ComposeBridge {
  readonly name: string;
  /** The key under `networks` in the Compose file. */
  readonly key: string;
}

export interface ComposeContainer {
  readonly name: string;
  /** The directory and the files with which Compose has created the container. */
  readonly directory: string;
  readonly files: readonly string[];
  /** The names of its bridge networks. */
  readonly bridges: readonly string[];
  /** The names of its other networks. A network of overlayd has the name that it has in the cluster. */
  readonly otherNetworks: readonly string[];
}

export interface BridgedProject {
  readonly name: string;
  readonly bridges: readonly ComposeBridge[];
  /** The running containers of its services, also those on no bridge. */
  readonly containers: readonly ComposeContainer[];
}

const isBridge = ({ Driver }: DockerNetwork): boolean => Driver === 'bridge';

/** Throws OverlaydError. */
export async function bridgedProjects(
  api: Pick<DockerApi, 'networks' | 'labelled'>,
  signal: AbortSignal,
): Promise<BridgedProject[]> {
  const networks = await api.networks(undefined, signal);
  const composed = networks.filter((each) => isBridge(each) && COMPOSE_PROJECT in each.Labels);
  if (composed.length === 0) return [];

  const all = await api.labelled(undefined, signal);
  const running = all.filter((each) => isRunning(each) && !isOneOff(each.Labels));
  const byProject = Map.groupBy(composed, ({ Labels }) => Labels[COMPOSE_PROJECT]!);
  return Array.from(byProject, ([name, bridges]) => ({
    name,
    bridges: bridges.map(({ Name, Labels }) => ({ name: Name, key: Labels[NETWORK_KEY] ?? '' })),
    containers: running
      .filter(({ Labels }) => Labels[COMPOSE_PROJECT] === name)
      .map((container) => containerOf(container, networks)),
  })).filter(({ containers }) => containers.length > 0);
}

function containerOf(container: LabelledContainer, networks: readonly DockerNetwork[]): ComposeContainer {
  const { Labels, NetworkSettings } = container;
  const ids = Object.values(NetworkSettings?.Networks ?? {}).map(({ NetworkID }) => NetworkID);
  const attached = networks.filter(({ Id }) => ids.includes(Id));
  return {
    name: nameOf(container),
    directory: Labels[DIRECTORY] ?? '',
    files: Labels[FILES]?.split(',') ?? [],
    bridges: attached.filter(isBridge).map(({ Name }) => Name),
    otherNetworks: attached
      .filter((each) => !isBridge(each))
      .map(({ Name, Options }) => Options['name'] ?? Name),
  };
}
