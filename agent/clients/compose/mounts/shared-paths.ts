/**
 * Chooses the host's path of each source that containers write to, or that overlaps such a source.
 *
 * The path is the first of these that exists:
 *
 *   1. the path that a container of the service has as its writable mount
 *   2. the recorded path
 *   3. the path that follows from such a path of an overlapping source
 *   4. the path for new data
 */
import { join, relative, resolve } from 'node:path';
import type { ProjectContainer } from '../engine/containers.ts';
import { isWithin } from '../host-ties/shared-files.ts';
import type { Project } from '../project.ts';
import { bindsOf, isProjectFile } from './binds.ts';
import type { Bind } from './binds.ts';
import type { Place } from './store.ts';

export interface HostState {
  readonly project: Project;
  readonly directory: string;
  readonly containers: readonly ProjectContainer[];
  readonly places: readonly Place[];
  /** Whether a path that a container or a record names is still to be used. */
  readonly isUsable: (path: string) => boolean;
  readonly newPath: (bind: Bind) => string;
}

/** `binds` are mounts of the project's files. The result omits those for which a read-only copy will do. */
export function sharedPaths(binds: readonly Bind[], host: HostState): Map<Bind, string> {
  const { project, directory, containers, isUsable } = host;
  const places = host.places.filter((place) => isProjectFile(place) && isUsable(place.path));
  // A service that this run leaves alone may write to the same source.
  const present = new Set([
    ...[...binds, ...containers].map(({ service }) => service),
    ...places.flatMap(({ writers }) => writers),
  ]);
  const written = [...present]
    .flatMap((service) => bindsOf(project, directory, service))
    .filter((bind) => bind.isWritable && isProjectFile(bind));

  const known = [
    ...written.flatMap((bind) => {
      const path = mountedPath(bind, host);
      return path === undefined ? [] : { key: bind.key, path, writers: [bind.service] };
    }),
    ...places,
  ];
  const shared = binds.filter((bind) => written.some(({ source }) => overlap(source, bind.source)));
  const paths = new Map<Bind, string>();
  for (const bind of shared.toSorted((a, b) => a.source.length - b.source.length)) {
    const path = mountedPath(bind, host) ?? knownPath(bind, directory, known) ?? host.newPath(bind);
    paths.set(bind, path);
    known.push({ key: bind.key, path, writers: [] });
  }
  return paths;
}

function overlap(first: string, second: string): boolean {
  return isWithin(first, second) || isWithin(second, first);
}

/** Undefined also if the user has changed the source since the container was created. */
export function mountedPath(
  bind: Bind,
  { containers, places, isUsable }: Pick<HostState, 'containers' | 'places' | 'isUsable'>,
): string | undefined {
  const tail = join('/', bind.key);
  const isSameSource = (path: string): boolean => {
    const keys = places.filter((place) => isProjectFile(place) && place.path === path).map(({ key }) => key);
    return keys.length > 0 ? keys.includes(bind.key) : tail === '/' || path.endsWith(tail);
  };
  return mountsAt(bind, containers).find(
    ({ path, isWritable }) => isWritable && bind.isWritable && isSameSource(path) && isUsable(path),
  )?.path;
}

function knownPath(
  { key, source, service }: Bind,
  directory: string,
  known: readonly Place[],
): string | undefined {
  const same = known.filter((place) => place.key === key);
  if (same.length > 0) return (same.find(({ writers }) => writers.includes(service)) ?? same[0]!).path;

  const others = known.map(({ key: other, path }) => ({ local: resolve(directory, other), path }));
  const [outer] = others
    .filter(({ local }) => isWithin(source, local))
    .sort((a, b) => b.local.length - a.local.length);
  if (outer !== undefined) return join(outer.path, relative(outer.local, source));

  const inner = others.find(
    ({ local, path }) => isWithin(local, source) && path.endsWith(`/${relative(source, local)}`),
  );
  return inner && join(inner.path, relative(inner.local, source));
}

interface ExistingMount {
  readonly path: string;
  readonly isWritable: boolean;
  readonly container: ProjectContainer;
}

/** What the containers of a service mount from the host at the same target, the newest container first. */
export function mountsAt(
  { service, target }: Bind,
  containers: readonly ProjectContainer[],
): ExistingMount[] {
  return containers
    .filter((container) => container.service === service && !container.isOneOff)
    .toSorted((a, b) => b.createdMs - a.createdMs)
    .flatMap((container) =>
      container.mounts
        .filter((mount) => mount.type === 'bind' && mount.target === target)
        .map(({ source, isWritable }) => ({ path: source, isWritable, container })),
    );
}
