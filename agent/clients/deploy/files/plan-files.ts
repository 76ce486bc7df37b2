/**
 * Plans how the files that a host's services mount get to that host.
 *
 * A source is the host's own, a read-only copy (copy-plan.ts), or a place that containers write to
 * (shared-plan.ts). Docker would create a missing source as an empty directory, so each one is checked first.
 */
import { join, relative, resolve } from 'node:path';
import { quoted } from '../../../platform/base/shell.ts';
import { printable } from '../../../platform/cli/output.ts';
import type { ProjectContainer } from '../../compose/engine/containers.ts';
import { isWithin } from '../../compose/host-ties/shared-files.ts';
import { bindsOf, isProjectFile, titleOf } from '../../compose/mounts/binds.ts';
import type { Bind } from '../../compose/mounts/binds.ts';
import type { MountPaths } from '../../compose/mounts/mount-paths.ts';
import { mountsAt, sharedPaths } from '../../compose/mounts/shared-paths.ts';
import { copyNameIn, dataPath } from '../../compose/mounts/store.ts';
import type { PlacedService } from '../../compose/placement.ts';
import type { Project } from '../../compose/project.ts';
import { isDataMount } from '../../compose/stored-data.ts';
import type { HostLink } from '../remote/interface.ts';
import { planCopy } from './copy-plan.ts';
import { HostStore } from './host-store.ts';
import { checkInlineValues } from './inline-values.ts';
import { filesError } from './local-sources.ts';
import { planShared } from './shared-plan.ts';
import type { PlanContext, SourcePlan } from './source-plan.ts';
import { pruneCopies } from './unused-copies.ts';

/** The daemon creates this directory together with its network, which the same run may create. */
const DISCOVERY_PATH = /\/overlayd\/discovery(?:\/[^/]+)?$/;

type Link = Pick<HostLink, 'name' | 'isLocal' | 'call'> & {
  docker: Pick<HostLink['docker'], 'get' | 'archive'>;
};

export interface HostFiles {
  /** For the override: the host's paths that replace the project's. */
  readonly paths: MountPaths;
  readonly warnings: readonly string[];
  /** The path on the host of a service's bind mount. */
  sourceOf(service: string, target: string): string | undefined;
  /** Why a container must be replaced, although Compose's hash may not show it. */
  staleReason(container: ProjectContainer): string | undefined;
  /** Before any container changes: sends what these services need and no running container can notice. */
  send(services: readonly string[], onProgress: (text: string) => void): Promise<void>;
  /** Just before the service's container is recreated or started: changes files in its writable mounts. */
  update(service: string): Promise<void>;
  /**
   * After a successful run, also one without a change: records where the data is, and removes the read-only
   * copies that no container of the host mounts.
   */
  prune(): Promise<void>;
}

/**
 * Changes nothing on the host. `services` are the host's services that the run deploys, and `containers` all
 * containers of the project on the host. Throws OverlaydError, as the methods of the result do.
 */
export async function planFiles(
  link: Link,
  project: Project,
  directory: string,
  services: readonly PlacedService[],
  containers: readonly ProjectContainer[],
  { isForced }: { isForced: boolean },
): Promise<HostFiles> {
  const binds = services.flatMap(({ name }) => bindsOf(project, directory, name));
  const store = new HostStore(link, project.name);
  const mounted = binds.flatMap((bind) => mountsAt(bind, containers)).map(({ path }) => path);
  const hostPaths = binds.filter((bind) => !isProjectFile(bind)).map(({ source }) => source);
  const deployed = containers.filter(
    ({ service, isOneOff }) => !isOneOff && services.some(({ name }) => name === service),
  );
  const [survey, inline] = await Promise.all([
    store.ask('survey', { paths: [...hostPaths, ...mounted] }),
    checkInlineValues(link.docker, project, deployed),
  ]);
  const context = { project, directory, store, survey, containers, isLocal: link.isLocal, isForced };
  const plans = await planSources(binds, context);

  const paths = new Map(plans.flatMap((plan) => plan.binds.map((bind) => [bind, plan.path] as const)));
  const plansOf = (names: readonly string[]): SourcePlan[] =>
    plans.filter((plan) => plan.binds.some(({ service }) => names.includes(service)));
  const remember = async (): Promise<void> => {
    for (const plan of plans) await plan.remember?.();
  };
  return {
    paths,
    warnings: [...inline.warnings, ...plans.flatMap(({ warnings }) => warnings)],
    sourceOf(service, target) {
      const bind = binds.find((each) => each.service === service && each.target === resolve('/', target));
      return bind && (paths.get(bind) ?? bind.source);
    },
    staleReason: (container) => inline.reasons.get(container.id) ?? staleReason(container, plans),
    async send(names, onProgress) {
      for (const plan of plansOf(names)) await plan.send(onProgress);
      await remember();
    },
    async update(service) {
      for (const plan of plansOf([service])) await plan.update?.();
    },
    async prune() {
      await remember();
      if (plans.length === 0 && survey.copies.length === 0) return;
      const planned = [...paths.values()].flatMap((path) => copyNameIn(path) ?? []);
      await pruneCopies(link, project.name, planned);
    },
  };
}

/** Whether a host has data in a writable bind mount of the service, even without a container. */
export async function hasBoundData(
  link: Pick<HostLink, 'name' | 'call'>,
  project: Project,
  directory: string,
  { name }: PlacedService,
): Promise<boolean> {
  const keys = bindsOf(project, directory, name).flatMap(({ key, isWritable }) => (isWritable ? key : []));
  return keys.length > 0 && (await new HostStore(link, project.name).ask('hasData', { service: name, keys }));
}

/** A source precedes those inside it. */
async function planSources(binds: readonly Bind[], context: PlanContext): Promise<SourcePlan[]> {
  const { own = [], hosts = [] } = Object.groupBy(binds, (bind) => (isProjectFile(bind) ? 'own' : 'hosts'));
  const shared = choosePaths(own, context);
  const split = splitWarnings(shared, context.store.host);
  for (const bind of hosts) {
    if (context.survey.absent.includes(bind.source)) refuseMissing(bind, context.store.host);
    else if (bind.isWritable && isDataMount('bind', bind.source)) shared.set(bind, bind.source);
  }

  const plans: SourcePlan[] = [];
  for (const group of Map.groupBy(shared.keys(), (bind) => `${bind.key}\0${shared.get(bind)}`).values()) {
    const plan = await planShared(group, shared.get(group[0]!)!, context);
    plans.push({ ...plan, warnings: [...plan.warnings, ...group.flatMap((bind) => split.get(bind) ?? [])] });
  }
  const copied = own.filter((bind) => !shared.has(bind));
  for (const group of Map.groupBy(copied, ({ key }) => key).values())
    plans.push(...(await planCopy(group, context)));
  return plans;
}

function choosePaths(binds: readonly Bind[], context: PlanContext): Map<Bind, string> {
  const { survey, store, isLocal, isForced } = context;
  const paths = sharedPaths(binds, {
    ...context,
    places: survey.places,
    isUsable: (path) => !(isForced && survey.gone.includes(path)),
    newPath: ({ key, source }) => (isLocal ? source : dataPath(survey.store, key)),
  });
  for (const [{ service, key }, path] of paths) {
    if (isForced || !survey.gone.includes(path) || isWithin(path, survey.store)) continue;
    throw filesError(
      `host ${store.host} had ${titleOf(key)} of service "${service}" in ${path}, but the directory above that path is missing`,
      `Mount or restore that directory. To start again from the project's files, repeat this command with "--force ${quoted(service)}".`,
    );
  }
  return paths;
}

function refuseMissing({ service, source }: Bind, host: string): void {
  if (DISCOVERY_PATH.test(source)) return;
  throw filesError(
    `service "${service}" mounts ${source}, which does not exist on host ${host}`,
    'Create it on that host. To send it from this machine instead, write the path relative to the Compose file.',
  );
}

/** Earlier containers may have given overlapping sources separate paths. */
function splitWarnings(paths: MountPaths, host: string): Map<Bind, string> {
  const warnings = new Map<Bind, string>();
  for (const [inner, path] of paths) {
    const [outer, outerPath] =
      [...paths].find(
        ([{ source }, other]) =>
          isWithin(inner.source, source) && join(other, relative(source, inner.source)) !== path,
      ) ?? [];
    if (outer === undefined) continue;
    const text = `on host ${host}, service "${inner.service}" keeps ${titleOf(inner.key)} in ${path}, apart from ${titleOf(outer.key)} of service "${outer.service}" in ${outerPath}.`;
    warnings.set(inner, printable(text));
  }
  return warnings;
}

function staleReason(container: ProjectContainer, plans: readonly SourcePlan[]): string | undefined {
  for (const plan of plans) {
    for (const bind of plan.binds.filter(
      (each) => each.service === container.service && isProjectFile(each),
    )) {
      const reason = plan.staleReason(container, mountsAt(bind, [container])[0]?.path);
      if (reason !== undefined) return printable(reason);
    }
  }
  return undefined;
}
