/**
 * Finds a project's containers on all hosts.
 *
 * The files do not name a host that a service has left, and the cluster does not know stopped containers. So
 * every live host is asked. A host is expected to have containers if the files or the cluster say so, and
 * only such a host may prompt for a password or make the command fail.
 */
import { OverlaydError, sentence } from '../../../platform/base/errors.ts';
import { listedHosts, naturalOrder } from '../../../platform/base/findings/limits.ts';
import { EXIT } from '../../../platform/cli/context.ts';
import type { CliContext } from '../../../platform/cli/context.ts';
import { printNotes } from '../../../platform/cli/output.ts';
import { listingsApi } from '../../../inspect/listings/api.ts';
import type { ClusterHost } from '../../compose/cluster.ts';
import { projectContainers } from '../../compose/engine/containers.ts';
import type { ProjectContainer } from '../../compose/engine/containers.ts';
import { placeServices } from '../../compose/placement.ts';
import type { OpenProject } from '../open-project.ts';
import { checkServiceNames } from '../planning/selection.ts';
import type { HostLink } from '../remote/interface.ts';

const REASONS_SHOWN = 3;

export interface AskedHost {
  readonly link: HostLink;
  /** The containers of the chosen services. */
  readonly containers: readonly ProjectContainer[];
}

export interface SilentHost extends ClusterHost {
  readonly isExpected: boolean;
  readonly error: OverlaydError;
}

export interface ProjectHosts {
  /** In natural order. */
  readonly asked: readonly AskedHost[];
  readonly silent: readonly SilentHost[];
}

/** `names` chooses services, or all if it is empty. `only` chooses one host. Throws OverlaydError. */
export async function askProjectHosts(
  project: OpenProject,
  names: readonly string[],
  only?: string,
): Promise<ProjectHosts> {
  const { cluster, outline } = project;
  const expected = only === undefined ? await expectedHosts(project, names) : new Set([only]);
  const ask = async (host: ClusterHost): Promise<AskedHost | SilentHost> => {
    const isExpected = expected.has(host.name);
    try {
      if (host.isDown) throw downError(host.name);
      const link = await project.reach(host.name, { isQuiet: !isExpected });
      return { link, containers: await projectContainers(link.docker, project.name) };
    } catch (error) {
      if (!(error instanceof OverlaydError)) throw error;
      return { ...host, isExpected, error };
    }
  };
  const hosts = cluster.hosts
    .filter(({ name }) => only === undefined || name === only)
    .sort((a, b) => naturalOrder(a.name, b.name));
  const outcomes = await Promise.all(hosts.map(ask));
  const asked = outcomes.filter((each) => 'link' in each);

  // A service that the files no longer have may still have containers.
  const found = asked.flatMap(({ containers }) => containers.map(({ service }) => service));
  checkServiceNames(names, [...new Set([...outline.services.keys(), ...found])]);
  return {
    asked: asked.map(({ link, containers }) => ({ link, containers: chosenOf(containers, names) })),
    silent: outcomes.filter((each) => 'error' in each),
  };
}

export function chosenOf(
  containers: readonly ProjectContainer[],
  names: readonly string[],
): ProjectContainer[] {
  return containers
    .filter(({ service }) => names.length === 0 || names.includes(service))
    .sort((a, b) => naturalOrder(a.name, b.name));
}

/** Names the hosts that have not answered, and makes the command fail if the result may be incomplete. */
export function reportSilent(context: CliContext, silent: readonly SilentHost[]): void {
  const expected = silent.filter(({ isExpected }) => isExpected);
  const others = silent.filter(({ isExpected }) => !isExpected);
  const unexplained = others.slice(REASONS_SHOWN).map(({ name }) => name);
  printNotes(context, [
    ...expected.map(({ name, error }) => `the containers of host ${name} are left out: ${sentence(error)}`),
    ...others
      .slice(0, REASONS_SHOWN)
      .map(
        ({ name, error }) =>
          `host ${name} is not known to run the project, and was not asked: ${error.message}.`,
      ),
    ...(unexplained.length > 0 ? [`these hosts were not asked either: ${listedHosts(unexplained)}.`] : []),
  ]);
  if (expected.length > 0) context.exitCode = EXIT.failed;
}

async function expectedHosts(project: OpenProject, names: readonly string[]): Promise<Set<string>> {
  const known = project.cluster.hosts.map(({ name }) => name);
  const placed = placeServices(project.outline, known).filter(
    ({ name }) => names.length === 0 || names.includes(name),
  );
  const { rows } = await project.entry.daemon.ask(listingsApi.containers);
  const running = rows.filter((row) => row.project === project.name).flatMap(({ owner }) => owner ?? []);
  return new Set([...placed.flatMap(({ hosts }) => hosts), ...running]);
}

function downError(host: string): OverlaydError {
  return new OverlaydError('OVL_DEPLOY_HOST_DOWN', `host ${host} is down`, {
    hint: 'Start that host or its daemon, and run this command again.',
    exitCode: EXIT.unreachable,
  });
}
