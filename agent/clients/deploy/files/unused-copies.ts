/** Removes read-only copies from a host. The functions throw OverlaydError. */
import { z } from 'zod';
import type { ProjectContainer } from '../../compose/engine/containers.ts';
import { TARGET_DIRECTORIES, bindsOf } from '../../compose/mounts/binds.ts';
import { copyNameIn } from '../../compose/mounts/store.ts';
import type { Project } from '../../compose/project.ts';
import type { HostLink } from '../remote/interface.ts';
import { HostStore } from './host-store.ts';

type Link = Pick<HostLink, 'name' | 'call'> & { docker: Pick<HostLink['docker'], 'get'> };

const mountsSchema = z.array(
  z.object({ Mounts: z.array(z.object({ Source: z.string().default('') })).nullish() }),
);

/** Removes the project's copies that no container of the host mounts, except those with the names `kept`. */
export async function pruneCopies(link: Link, project: string, kept: readonly string[]): Promise<void> {
  const all = await link.docker.get('/containers/json?all=1', mountsSchema);
  const mounted = all.flatMap(({ Mounts }) => Mounts ?? []).flatMap(({ Source }) => copyNameIn(Source) ?? []);
  await new HostStore(link, project).ask('prune', { kept: [...mounted, ...kept] });
}

/**
 * Removes the secrets and configs of containers that are gone. The copies for bind mounts stay, because an
 * override of `overlayd compose` may name one, and Docker would mount an empty directory in its place.
 */
export async function removeSecrets(
  link: Link,
  project: Project,
  directory: string,
  removed: readonly ProjectContainer[],
): Promise<void> {
  const secrets = removed.flatMap(({ service, mounts }) => {
    const named = bindsOf(project, directory, service).flatMap(({ object, target }) =>
      object ? target : [],
    );
    // The files may no longer have the secret, or its service.
    const own = mounts.filter(
      ({ target }) => named.includes(target) || target.startsWith(`${TARGET_DIRECTORIES.secrets}/`),
    );
    return own.flatMap(({ source }) => copyNameIn(source) ?? []);
  });
  if (secrets.length === 0) return;

  const { copies } = await new HostStore(link, project.name).ask('survey', { paths: [] });
  const others = copies.filter((name) => !secrets.includes(name));
  await pruneCopies(link, project.name, others);
}
