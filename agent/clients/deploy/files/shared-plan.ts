/** Plans a source that containers write to, or that overlaps one. It has a lasting path on the host. */
import { statSync } from 'node:fs';
import { join } from 'node:path';
import type { OverlaydError } from '../../../platform/base/errors.ts';
import { listed } from '../../../platform/base/findings/limits.ts';
import { quoted } from '../../../platform/base/shell.ts';
import { printable } from '../../../platform/cli/output.ts';
import { isProjectFile, titleOf } from '../../compose/mounts/binds.ts';
import type { Bind } from '../../compose/mounts/binds.ts';
import { mountsAt } from '../../compose/mounts/shared-paths.ts';
import { idOf } from '../../compose/mounts/store.ts';
import { filesError, missingSource, ownerWarnings, pathIn, readLocal } from './local-sources.ts';
import type { LocalSource } from './local-sources.ts';
import type { Assessment, SharedSource } from './messages.ts';
import { hasStartedBefore } from './source-plan.ts';
import type { PlanContext, SourcePlan } from './source-plan.ts';

const PATHS_SHOWN = 3;

/** `binds` have the same source. Of a path that is the host's own, only the use is recorded. */
export async function planShared(
  binds: readonly Bind[],
  path: string,
  context: PlanContext,
): Promise<SourcePlan> {
  const { project, store, survey, isLocal, isForced } = context;
  const first = binds.find(({ isWritable }) => isWritable) ?? binds[0]!;
  const isInPlace = isLocal && isSameFile(path, first.source);
  const local = isProjectFile(first) && !isInPlace ? await readLocal(project, first) : undefined;
  const source: SharedSource = {
    key: first.key,
    path,
    writers: binds.filter(({ isWritable }) => isWritable).map(({ service }) => service),
    local: localState(binds, local, context),
    isForced,
  };
  const assessment = await store.ask('assess', { source });
  check(first, path, local, assessment, context);

  const { isAbsent, changed, conflicts, changedMs } = assessment;
  const tree = local?.state === 'read' ? local.tree : [];
  const needed = new Set(assessment.needed);
  let isPending = changed.length > 0 || !assessment.isRecorded;
  const deliver = async (): Promise<void> => {
    if (isPending) await store.ask('deliver', { source });
    isPending = false;
  };
  const remember = (): Promise<void> => (changed.length === 0 ? deliver() : Promise.resolve());
  const isLost = isAbsent && survey.places.some((place) => place.path === path);
  const warnings = [
    ...(isLost ? [lostWarning(first, path, store.host)] : []),
    ...(isAbsent ? ownerWarnings(first, tree, store.host, survey.uid) : []),
    ...(conflicts.length > 0 ? [keptWarning(first, path, store.host)] : []),
  ];

  return {
    binds,
    path,
    warnings,
    staleReason(container, mounted) {
      if (changed.length > 0) return `${pathIn(first, changed.at(-1)!)} has changed`;
      if (mounted !== path) return `${titleOf(first.key)} is at another path`;
      return hasStartedBefore(container, changedMs) ? `${titleOf(first.key)} has changed` : undefined;
    },
    async send(onProgress) {
      const files = tree.filter((entry) => needed.has(entry.path));
      if (files.length > 0) await store.upload(idOf(source), first, files, onProgress);
      needed.clear();
      if (isAbsent) await deliver();
    },
    update: deliver,
    remember,
  };
}

function localState(
  binds: readonly Bind[],
  local: LocalSource | undefined,
  context: PlanContext,
): SharedSource['local'] {
  if (local !== undefined) return local.state === 'read' ? local : { state: local.state };
  if (!isProjectFile(binds[0]!)) return { state: 'missing' };

  const starts = binds
    .flatMap((bind) => mountsAt(bind, context.containers))
    .map(({ container }) => container.startedMs)
    .filter((startedMs) => startedMs > 0);
  const ownerUid = statSync(context.directory).uid;
  return { state: 'in place', ownerUid, ...(starts.length > 0 && { startedMs: Math.min(...starts) }) };
}

function isSameFile(first: string, second: string): boolean {
  try {
    const [a, b] = [statSync(first), statSync(second)];
    return a.dev === b.dev && a.ino === b.ino;
  } catch {
    return first === second;
  }
}

function check(
  bind: Bind,
  path: string,
  local: LocalSource | undefined,
  assessment: Assessment,
  { store: { host }, survey: { uid } }: PlanContext,
): void {
  const { isAbsent, conflicts, isKept, denied } = assessment;
  const isRefused = conflicts.length > 0 && !isKept;
  if (local === undefined && isAbsent) throw missingSource(bind);
  if (local !== undefined && local.state !== 'read') {
    if (isAbsent) throw local.error;
    if (isRefused) throw filesError(local.error.message, `${local.error.hint} ${keepAdvice(bind, host)}`);
  }
  if (isRefused) throw conflictError(bind, path, conflicts, host);
  if (denied === undefined) return;
  throw filesError(
    `cannot bring the changes of ${titleOf(bind.key)} to host ${host}, because the user who logs in may not change ${denied}`,
    `Run "sudo chown ${uid} ${quoted(denied)}" on the host. If the service only reads the files, add ":ro" to the mount instead.`,
  );
}

function conflictError(bind: Bind, root: string, conflicts: readonly string[], host: string): OverlaydError {
  const paths = conflicts.map((path) => pathIn(bind, path));
  const moved = conflicts.length === 1 ? join(root, conflicts[0]!) : root;
  return filesError(
    `${listed(paths, PATHS_SHOWN)} of service "${bind.service}" would overwrite or mix with what has been written on host ${host}`,
    `${keepAdvice(bind, host)} To replace that version, run "mv ${quoted(moved)} ${quoted(`${moved}.old`)}" on the host, and deploy again.`,
  );
}

function keepAdvice({ service }: Bind, host: string): string {
  return `To keep the version on host ${host}, repeat this command once with "--force ${quoted(service)}".`;
}

function keptWarning({ key }: Bind, path: string, host: string): string {
  return printable(
    `the changes of ${titleOf(key)} are not sent, because host ${host} keeps its own version in ${path}.`,
  );
}

function lostWarning({ key }: Bind, path: string, host: string): string {
  return printable(
    `${path} no longer exists on host ${host}, so it starts again as a copy of ${titleOf(key)}.`,
  );
}
