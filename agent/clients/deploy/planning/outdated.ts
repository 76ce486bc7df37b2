/**
 * Finds the containers of one host that differ from the project's files.
 *
 * Compose's hash of the settings decides. For a service that names another one, Compose hashes other values
 * than it prints, so a dry run confirms each difference.
 */
import type { Deployment } from '../../compose/cluster.ts';
import { dockerName } from '../../compose/engine-networks.ts';
import type { ProjectContainer } from '../../compose/engine/containers.ts';
import type { Image } from '../../compose/engine/image.ts';
import { isPredefined, networksOf } from '../../compose/networks.ts';
import type { PlacedService } from '../../compose/placement.ts';
import type { HostFiles } from '../files/plan-files.ts';
import type { HostCompose } from '../host-compose.ts';
import { withDependencies } from './selection.ts';
import { containersOf, isRunning } from './survey.ts';

const HASH_LABEL = 'com.docker.compose.config-hash';
/** What Compose says of a container that it leaves as it is. */
const KEPT = ['Running', 'Created'];

export interface HostView {
  readonly compose: HostCompose;
  readonly deployment: Deployment;
  /** The services that a command of Compose may name. */
  readonly enabled: readonly PlacedService[];
  readonly containers: readonly ProjectContainer[];
}

/** Returns why each outdated container of `services` is so, by its ID. */
export async function findOutdated(
  host: HostView & { readonly files: HostFiles; readonly images: ReadonlyMap<string, Image> },
  services: readonly PlacedService[],
  hashes: ReadonlyMap<string, string>,
): Promise<Map<string, string>> {
  const reasons = new Map<string, string>();
  const find = async (service: PlacedService): Promise<void> => {
    const { name, definition } = service;
    const networks = wantedNetworks(service, host.deployment);
    let doubtful: ProjectContainer[] = [];
    for (const container of containersOf(name, host)) {
      const reason =
        host.files.staleReason(container) ??
        (container.imageId === host.images.get(name)?.id ? undefined : 'its image has changed') ??
        (networks.every((each) => container.networks.includes(each))
          ? undefined
          : 'its networks have changed');
      if (reason !== undefined) reasons.set(container.id, reason);
      else if (container.labels[HASH_LABEL] !== hashes.get(name)) doubtful.push(container);
    }

    // Compose 2 hashes the dependencies too, unless it has created the container with --no-deps.
    for (const hasDependencies of definition.depends_on.size > 0 ? [true, false] : [false]) {
      if (doubtful.length === 0) break;
      const isKept = await dryRun(host, selecting(host, name, hasDependencies));
      doubtful = doubtful.filter((container) => !isKept(container));
    }
    for (const { id } of doubtful) reasons.set(id, 'its settings have changed');
  };
  for (const service of services) await find(service);
  return reasons;
}

/** The names in Docker. */
export function wantedNetworks({ definition }: PlacedService, { networks }: Deployment): string[] {
  return networksOf(definition, networks)
    .filter((network) => !isPredefined(network))
    .map(dockerName);
}

/**
 * The arguments with which `up` concerns one service, and gives it `count` containers. Each dependency keeps
 * its number of containers.
 */
export function selecting(
  host: HostView,
  service: string,
  hasDependencies: boolean,
  count?: number,
): string[] {
  const names = hasDependencies ? withDependencies(host.enabled, [service]) : [{ name: service }];
  const scales = names.flatMap(({ name }) => [
    '--scale',
    `${name}=${(name === service ? count : undefined) ?? containersOf(name, host).length}`,
  ]);
  return [
    '--no-build',
    '--pull',
    'never',
    ...(hasDependencies ? [] : ['--no-deps']),
    ...scales,
    '--',
    service,
  ];
}

/** Returns whether `up` would leave a container as it is. Unknown output means that it would not. */
export async function dryRun(
  { compose }: HostView,
  selection: readonly string[],
): Promise<(container: ProjectContainer) => boolean> {
  const { isOk, lines } = await compose.run(['--dry-run', 'up', '--no-start', ...selection]);
  const events = Map.groupBy(lines.join('\n').matchAll(/Container (\S+) +(\w+)/g), ([, name]) => name);
  return (container) =>
    events.get(container.name)?.every(([, , status]) => KEPT.includes(status!)) ??
    (isOk && !isRunning(container));
}
