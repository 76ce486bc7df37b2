/**
 * Makes `overlayd compose` keep the paths that `overlayd deploy` has given the mounts on this host.
 *
 * With the project's own paths, Compose would recreate the containers, and a database would start empty.
 */
import { existsSync } from 'node:fs';
import { printable } from '../../../platform/cli/output.ts';
import type { ProjectContainer } from '../engine/containers.ts';
import type { Project } from '../project.ts';
import { bindsOf, isProjectFile, titleOf } from './binds.ts';
import type { Bind } from './binds.ts';
import type { MountPaths } from './mount-paths.ts';
import { mountsAt, sharedPaths } from './shared-paths.ts';
import { copyNameIn, copyNameOf, isInStore, readPlaces } from './store.ts';
import { readTree } from './tree.ts';

/** `services` run on this host. Throws OverlaydError. */
export async function deployedPaths(
  project: Project,
  directory: string,
  services: readonly string[],
  containers: readonly ProjectContainer[],
): Promise<{ paths: MountPaths; warnings: string[] }> {
  const binds = services.flatMap((service) => bindsOf(project, directory, service)).filter(isProjectFile);
  if (binds.length === 0) return { paths: new Map(), warnings: [] };

  const places = await readPlaces(project.name);
  // The user may have moved the project's directory together with its data.
  const isUsable = (path: string): boolean =>
    isInStore(path) || (places.some((place) => place.path === path) && existsSync(path));
  const newPath = ({ source }: Bind): string => source;
  const shared = sharedPaths(binds, { project, directory, containers, places, isUsable, newPath });
  const data = [...shared].filter(([{ source }, path]) => path !== source);

  const copies = new Map<Bind, string>();
  for (const bind of binds.filter((each) => !shared.has(each))) {
    const path = await equalCopy(bind, directory, containers);
    if (path !== undefined) copies.set(bind, path);
  }

  const warnings = data.map(
    ([{ key }, path]) =>
      `the containers keep ${path} in place of ${titleOf(key)}, because the deployed data is there. Only "overlayd deploy" brings changes of ${titleOf(key)} there.`,
  );
  const titles = new Set(copies.keys().map(({ key }) => titleOf(key)));
  if (titles.size > 0) {
    warnings.push(
      `the containers keep the deployed copy of ${[...titles].join(', ')}. Run this command again after you change such a file, and after each "overlayd deploy".`,
    );
  }
  return { paths: new Map([...data, ...copies]), warnings: [...new Set(warnings)].map(printable) };
}

async function equalCopy(
  bind: Bind,
  directory: string,
  containers: readonly ProjectContainer[],
): Promise<string | undefined> {
  const copies = mountsAt(bind, containers).filter(({ path }) => copyNameIn(path) !== undefined);
  if (copies.length === 0) return undefined;

  // If the source is missing or unreadable here, the deployed copy is the only usable one.
  const tree = await readTree(bind.source).catch(() => undefined);
  const name = tree && copyNameOf(directory, bind.key, tree);
  return copies.find(({ path }) => name === undefined || copyNameIn(path) === name)?.path;
}
