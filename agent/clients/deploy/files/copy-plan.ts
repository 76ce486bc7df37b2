/**
 * Plans a read-only source. Each content has its own path on the host, so old containers keep their files.
 *
 * A container keeps another path that has the same content, such as the one from `overlayd compose`.
 */
import { titleOf } from '../../compose/mounts/binds.ts';
import type { Bind } from '../../compose/mounts/binds.ts';
import { mountsAt } from '../../compose/mounts/shared-paths.ts';
import { copyNameIn, copyNameOf, copyPath } from '../../compose/mounts/store.ts';
import { digestOf } from '../../compose/mounts/tree.ts';
import type { ProjectContainer } from '../../compose/engine/containers.ts';
import { ownerWarnings, readLocal } from './local-sources.ts';
import { hasStartedBefore } from './source-plan.ts';
import type { PlanContext, SourcePlan } from './source-plan.ts';

/** `binds` have the same source. Throws OverlaydError. */
export async function planCopy(binds: readonly Bind[], context: PlanContext): Promise<SourcePlan[]> {
  const { project, directory, store, survey, containers } = context;
  const first = binds[0]!;
  const local = await readLocal(project, first);
  if (local.state !== 'read') throw local.error;

  const { tree } = local;
  const name = copyNameOf(directory, first.key, tree);
  const copy = copyPath(survey.store, name);
  const exists = (path: string): boolean =>
    path === copy ? survey.copies.includes(name) : !survey.absent.includes(path);
  // The time of the last change, for each mounted path that has the right content.
  const equal = new Map<string, number | null>();
  for (const path of new Set(
    binds.flatMap((bind) => mountsAt(bind, containers)).map((mount) => mount.path),
  )) {
    if (copyNameIn(path) === undefined)
      equal.set(path, await store.ask('compare', { path, digest: digestOf(tree), count: tree.length }));
    else if (copyNameIn(path) === name && exists(path)) equal.set(path, 0);
  }
  const isCurrent = (container: ProjectContainer, path = ''): boolean => {
    const changedMs = equal.get(path);
    return typeof changedMs === 'number' && !hasStartedBefore(container, changedMs);
  };

  // A config or secret has one path for all services.
  const pathOf = (bind: Bind): string =>
    (bind.object === undefined ? [bind] : binds.filter(({ object }) => object !== undefined))
      .flatMap((each) => mountsAt(each, containers))
      .find(({ container, path }) => isCurrent(container, path))?.path ?? copy;

  return Array.from(Map.groupBy(binds, pathOf), ([path, group]): SourcePlan => {
    let isMissing = path === copy && !exists(copy);
    return {
      binds: group,
      path,
      warnings: isMissing ? ownerWarnings(first, tree, store.host, survey.uid) : [],
      staleReason: (container, mounted) =>
        isCurrent(container, mounted) ? undefined : `${titleOf(first.key)} has changed`,
      async send(onProgress) {
        if (!isMissing) return;
        await store.upload(name, first, tree, onProgress);
        await store.ask('copy', { id: name, tree });
        isMissing = false;
      },
    };
  });
}
