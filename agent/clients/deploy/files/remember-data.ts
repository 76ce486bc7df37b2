/** Records where containers have their data before they are removed, so that a later deployment finds it. */
import { OverlaydError } from '../../../platform/base/errors.ts';
import type { ProjectContainer } from '../../compose/engine/containers.ts';
import { bindsOf, isProjectFile } from '../../compose/mounts/binds.ts';
import { mountedPath } from '../../compose/mounts/shared-paths.ts';
import type { Project } from '../../compose/project.ts';
import type { HostLink } from '../remote/interface.ts';
import { HostStore } from './host-store.ts';

/** Returns a warning instead of failing, because a full disk must not keep containers from being removed. */
export async function rememberData(
  link: Pick<HostLink, 'name' | 'call'>,
  project: Project,
  directory: string,
  containers: readonly ProjectContainer[],
): Promise<string[]> {
  const binds = [...new Set(containers.map(({ service }) => service))]
    .flatMap((service) => bindsOf(project, directory, service))
    .filter((bind) => bind.isWritable && isProjectFile(bind));
  if (binds.length === 0) return [];

  const store = new HostStore(link, project.name);
  try {
    const { places } = await store.ask('survey', { paths: [] });
    for (const bind of binds) {
      const path = mountedPath(bind, { containers, places, isUsable: () => true });
      if (path === undefined) continue;
      const place = { key: bind.key, path, writers: [bind.service] };
      await store.ask('deliver', { source: { ...place, local: { state: 'missing' }, isForced: false } });
    }
    return [];
  } catch (error) {
    if (!(error instanceof OverlaydError)) throw error;
    return [`a later deployment may not find the data of the bind mounts: ${error.message}.`];
  }
}
