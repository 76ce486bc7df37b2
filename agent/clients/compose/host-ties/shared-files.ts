/** Finds services that exchange files through a volume or a path, but do not run on the same hosts. */
import { posix } from 'node:path';
import { listed } from '../../../platform/base/findings/limits.ts';
import type { PlacedService } from '../placement.ts';
import type { Project } from '../project.ts';
import { areApart, described } from '../service-groups.ts';
import { isEngineSocket } from './docker-api.ts';

const NETWORK_FILE_SYSTEM = /^(?:nfs|cifs|smb|ceph|glusterfs)/;
const VOLUME_DIRECTORY = '/var/lib/docker/volumes';
/** Services mount these directories as a whole to inspect their own host. */
const SYSTEM_DIRECTORIES: ReadonlySet<string> = new Set([
  '/',
  '/etc',
  '/run',
  '/usr',
  '/var',
  '/var/lib/docker',
]);
/** The host itself provides these files and everything below them. */
const SYSTEM_TREES = [
  /^\/(?:dev|proc|sys|(?:usr\/)?lib\/modules|usr\/share\/zoneinfo)(?:\/|$)/,
  /^\/etc\/(?:localtime|timezone|hosts|hostname|resolv\.conf|machine-id|os-release|passwd|group)$/,
  /^\/run\/(?:containerd|dbus|docker|log\/journal|overlayd|systemd|udev)(?:\/|$)/,
  /^\/var\/(?:lib\/docker\/containers|log\/journal)(?:\/|$)/,
];
/** An agent on every host collects the logs of that host. */
const LOG_DIRECTORY = '/var/log';
const PATHS_SHOWN = 3;

interface Mount {
  readonly service: PlacedService;
  /** The normalised path on the host. */
  readonly path: string;
  /** How a message names the path. */
  readonly title: string;
  readonly isVolume: boolean;
  readonly isWritable: boolean;
}

/** One warning names all that the same services share. The user has accepted the copies of `replicated`. */
export function sharedFileWarnings(
  project: Project,
  services: readonly PlacedService[],
  replicated: readonly PlacedService[] = [],
): string[] {
  const mounts = services.flatMap((service) => mountsOf(project, service));
  const splits = mounts.flatMap((outer) =>
    mounts
      .filter((inner) => isWithin(inner.path, outer.path) && isSplit(outer, inner))
      .filter((inner) => inner !== outer || !replicated.includes(outer.service))
      .map((inner) => ({ outer, inner })),
  );
  // A directory sorts before the paths below it.
  const paths = [...new Set(splits.map(({ outer }) => outer.path))].sort();
  const byDirectory = Map.groupBy(splits, ({ outer }) => paths.find((path) => isWithin(outer.path, path)));

  const places = Array.from(byDirectory.values(), (group) => {
    const involved = new Set(group.flatMap(({ outer, inner }) => [outer, inner]));
    const users = new Set([...involved].map(({ service }) => service));
    return { involved: [...involved], users: services.filter((service) => users.has(service)) };
  });
  const byUsers = Map.groupBy(places, ({ users }) => users.map(({ name }) => name).join());
  return Array.from(byUsers.values(), (group) => {
    const titles = [...new Set(group.flatMap(({ involved }) => involved.map(({ title }) => title)))];
    return `${listed(titles, PATHS_SHOWN)} ${titles.length === 1 ? 'is' : 'are'} used by ${described(group[0]!.users)}, but each host has its own copy. If they must share the data, run them on one host, or use a network file system.`;
  });
}

/** `inner` has the path of `outer`, or one below it. The two may be the same mount. */
function isSplit(outer: Mount, inner: Mount): boolean {
  const { service } = outer;
  // An agent that runs on every host is meant to keep its own state there.
  if (service === inner.service)
    return outer === inner && outer.isVolume && service.hosts.length > 1 && !service.isGlobal;

  // Services that only read a path usually get it with the project's files, whereas a volume starts empty.
  const isExchanged = outer.isWritable || inner.isWritable || (outer.isVolume && inner.isVolume);
  // Agents that run on every host are meant to exchange files there.
  const areAgents = service.isGlobal && inner.service.isGlobal;
  const areReplicated = outer.isVolume && inner.isVolume && service.hosts.length > 1 && !areAgents;
  return (
    isExchanged &&
    (areReplicated || areApart([service, inner.service])) &&
    !collects(outer, inner) &&
    !collects(inner, outer)
  );
}

/** Whether an agent on each host of the other service sees its files, as a backup or a log shipper does. */
function collects({ service: agent, path }: Mount, other: Mount): boolean {
  const isAbove = isWithin(other.path, path) && (path !== other.path || path === LOG_DIRECTORY);
  return isAbove && agent.isGlobal && other.service.hosts.every((host) => agent.hosts.includes(host));
}

function mountsOf(project: Project, service: PlacedService): Mount[] {
  const { definition } = service;
  const bound = (source: string, isWritable: boolean): Mount[] => {
    const path = normalised(source);
    return isSystemPath(path) ? [] : [{ service, path, title: source, isVolume: false, isWritable }];
  };

  const mounts = definition.volumes.flatMap(({ type, source, read_only: isReadOnly = false }): Mount[] => {
    if (source === undefined) return [];
    if (type === 'bind') return bound(source, !isReadOnly);
    const path = type === 'volume' ? volumePath(project, source) : undefined;
    if (path === undefined || isSystemPath(path)) return [];
    return [{ service, path, title: `volume "${source}"`, isVolume: true, isWritable: !isReadOnly }];
  });
  const files = (['secrets', 'configs'] as const).flatMap((kind) =>
    definition[kind].flatMap(({ source }) => project[kind].get(source)?.file ?? []),
  );
  return [...mounts, ...files.flatMap((file) => bound(file, false))];
}

/** Undefined if all hosts may see the same data in the volume. Two keys can name the same volume or path. */
function volumePath({ volumes }: Project, key: string): string | undefined {
  const { name = key, driver = 'local', driver_opts: options } = volumes.get(key) ?? {};
  if (driver !== 'local' || NETWORK_FILE_SYSTEM.test(options?.get('type') ?? '')) return undefined;
  const isBound = /(?:^|,)r?bind(?:,|$)/.test(options?.get('o') ?? '');
  return normalised((isBound ? options?.get('device') : undefined) ?? `${VOLUME_DIRECTORY}/${name}`);
}

/** /var/run is a link to /run. */
export function normalised(path: string): string {
  return posix
    .normalize(path)
    .replace(/(?<=.)\/$/, '')
    .replace(/^\/var\/run(?=\/|$)/, '/run');
}

export function isSystemPath(path: string): boolean {
  return SYSTEM_DIRECTORIES.has(path) || SYSTEM_TREES.some((tree) => tree.test(path)) || isEngineSocket(path);
}

export function isWithin(path: string, directory: string): boolean {
  return path === directory || path.startsWith(`${directory}/`);
}
