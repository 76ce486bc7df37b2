/**
 * `overlayd compose down`.
 *
 * The services go in waves, each before its dependencies on all hosts. Compose removes the containers of a
 * wave, and runs their hooks. It never learns of a volume or a network.
 */
import { OverlaydError } from '../../../platform/base/errors.ts';
import { listed } from '../../../platform/base/findings/limits.ts';
import type { CliContext } from '../../../platform/cli/context.ts';
import { printNotes, printable } from '../../../platform/cli/output.ts';
import { projectContainers, unlessMissing } from '../../compose/engine/containers.ts';
import type { ProjectContainer } from '../../compose/engine/containers.ts';
import { projectDirectory } from '../../compose/files.ts';
import type { Project } from '../../compose/project.ts';
import { rememberData } from '../files/remember-data.ts';
import { removeSecrets } from '../files/unused-copies.ts';
import { HostCompose } from '../host-compose.ts';
import type { OpenProject } from '../open-project.ts';
import { progressOf } from '../progress.ts';
import type { Progress } from '../progress.ts';
import { settled } from '../settle.ts';
import { anonymousVolumes, removeLocalNetworks, removeVolumes } from './host-resources.ts';
import { askProjectHosts, reportSilent } from './project-hosts.ts';
import type { AskedHost } from './project-hosts.ts';
import { stubProject } from './stub-project.ts';

interface DownFlags {
  readonly volumes?: boolean;
  readonly removeOrphans?: boolean;
  readonly timeout?: number;
}

/** Throws OverlaydError. */
export async function down(
  context: CliContext,
  project: OpenProject,
  names: readonly string[],
  flags: DownFlags,
): Promise<void> {
  const { outline } = project;
  const { asked, silent } = await askProjectHosts(project, names);
  // A live host would keep services running without their dependencies. One that is down may never return.
  const blocking = silent.find(({ isExpected, isDown }) => isExpected && !isDown);
  if (blocking !== undefined) throw blocking.error;

  // The order is that of `deploy`, so one of two commands gets all locks.
  for (const { link } of asked) await link.lock(project.name);
  const isOrphan = ({ service, isOneOff }: ProjectContainer): boolean =>
    isOneOff || !outline.services.has(service);
  const isChosen = (container: ProjectContainer): boolean => {
    if (flags.removeOrphans && isOrphan(container)) return true;
    return names.length === 0
      ? !isOrphan(container)
      : names.includes(container.service) && !container.isOneOff;
  };
  const hosts = await settled(
    asked.map(async ({ link }) => {
      const all = await projectContainers(link.docker, project.name);
      const orphans = all.filter((each) => isOrphan(each) && !isChosen(each));
      return { link, containers: all.filter(isChosen), orphans };
    }),
  );
  if (!flags.volumes)
    printNotes(
      context,
      hosts.flatMap((host) => volumeWarnings(outline, host)),
    );

  const directory = projectDirectory(project.files);
  for (const { link, containers } of hosts)
    printNotes(context, await rememberData(link, outline, directory, containers));

  const progress = progressOf(context);
  const present = hosts.flatMap(({ containers }) => containers.map(({ service }) => service));
  for (const wave of wavesOf(outline, present))
    await settled(hosts.map((host) => removeWave(project, host, wave, flags, progress)));
  await settled(
    hosts.map(async (host) => {
      await removeSecrets(host.link, outline, directory, host.containers);
      if (flags.volumes) await removeVolumes(context, project, host, names);
      if (names.length === 0) await removeLocalNetworks(context, project, host.link);
    }),
  );

  const orphans = hosts.flatMap(({ link, orphans: own }) => own.map(({ name }) => `${name} on ${link.name}`));
  if (names.length === 0 && orphans.length > 0)
    printNotes(context, [
      `these containers are of no service in the files: ${listed(orphans)}. To remove them, run "overlayd compose down --remove-orphans".`,
    ]);
  reportSilent(context, silent);
  const count = `${present.length} ${present.length === 1 ? 'container' : 'containers'}`;
  context.out(`Removed ${count} of project ${project.name}.\n`);
}

/** The warning comes before the removal, because afterwards nothing ties the volume to the project. */
function volumeWarnings(outline: Project, { link, containers }: AskedHost): string[] {
  return containers.flatMap((container) =>
    anonymousVolumes(outline, container).map(
      ({ source, target }) =>
        `the anonymous volume ${source} on host ${link.name} keeps ${target} of ${container.name}, but a later deployment will not find that data. To use it again, declare the volume as external under that name.`,
    ),
  );
}

/** Each wave has the services on which no service of a later wave depends. */
function wavesOf({ services }: Project, present: readonly string[]): Set<string>[] {
  const waves: Set<string>[] = [];
  let rest = new Set([...present, ...services.keys()]);
  while (rest.size > 0) {
    const needed = new Set([...rest].flatMap((name) => [...(services.get(name)?.depends_on.keys() ?? [])]));
    const free = rest.difference(needed);
    // The services of a cycle go together.
    const wave = free.size > 0 ? free : rest;
    waves.push(wave);
    rest = rest.difference(wave);
  }
  return waves;
}

async function removeWave(
  project: OpenProject,
  { link, containers }: AskedHost,
  wave: ReadonlySet<string>,
  { timeout }: DownFlags,
  progress: Progress,
): Promise<void> {
  const own = containers.filter(({ service }) => wave.has(service));
  if (own.length === 0) return;
  const subject = `removing ${listed(own.map(({ name }) => name))} on ${link.name}`;
  progress.say(subject);
  using step = progress.follow(subject);

  // Compose leaves the containers of its command "run" alone.
  for (const { id } of own.filter(({ isOneOff }) => isOneOff))
    await unlessMissing(link.docker.change('DELETE', `/containers/${id}?force=1`));
  const services = new Set(own.filter(({ isOneOff }) => !isOneOff).map(({ service }) => service));
  if (services.size === 0) return;

  const files = { ...project.files, sources: [], areGiven: true };
  const compose = new HostCompose(link, { ...project, files }, { projectName: project.name, profiles: [] });
  await compose.setOverride(stubProject(project.outline, services));
  const words = ['down', ...(timeout === undefined ? [] : [`--timeout=${timeout}`])];
  await compose.must(`remove ${listed([...services])}`, words, (line) => step.report(line));

  // Some versions of Compose only warn of a container that they cannot remove.
  const ids = new Set(own.map(({ id }) => id));
  const left = (await projectContainers(link.docker, project.name)).find(
    ({ id, status }) => ids.has(id) && status !== 'removing',
  );
  if (left === undefined) return;
  throw new OverlaydError(
    'OVL_COMPOSE_FAILED',
    printable(`Compose has not removed ${left.name} on host ${link.name}`),
    {
      hint: 'Run this command again.',
    },
  );
}
