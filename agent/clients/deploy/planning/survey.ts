/**
 * Reaches the hosts, and reads the project's containers on them.
 *
 * The files do not name a host that a service has left, and the cluster does not know stopped containers. So
 * each host that may use the project's networks is asked. Only some of them must answer.
 */
import { OverlaydError } from '../../../platform/base/errors.ts';
import { naturalOrder } from '../../../platform/base/findings/limits.ts';
import { printable } from '../../../platform/cli/output.ts';
import type { ClusterHost, Deployment } from '../../compose/cluster.ts';
import { projectContainers } from '../../compose/engine/containers.ts';
import type { ProjectContainer } from '../../compose/engine/containers.ts';
import { runningBackends } from '../../compose/cluster-warnings.ts';
import type { PlacedService } from '../../compose/placement.ts';
import type { OpenProject } from '../open-project.ts';
import type { HostLink } from '../remote/interface.ts';
import { settled } from '../settle.ts';

export interface SurveyedHost {
  readonly link: HostLink;
  /** The project's containers before the deployment, without those of `docker compose run`. */
  readonly containers: readonly ProjectContainer[];
}

export interface Survey {
  readonly hosts: readonly SurveyedHost[];
  /** Why each of the other hosts has not answered. */
  readonly unreached: ReadonlyMap<string, string>;
}

/**
 * The hosts of `placed` must answer, and so must the live hosts on which a service of `related` is running.
 * Locks the project on each host, also for a dry run, whose builds would change the images of another run.
 * Throws OverlaydError.
 */
export async function surveyHosts(
  project: OpenProject,
  deployment: Deployment,
  services: Readonly<Record<'placed' | 'related', readonly PlacedService[]>>,
): Promise<Survey> {
  const placed = new Set(services.placed.flatMap(({ hosts }) => hosts));
  const running = new Set(
    services.related.flatMap((each) => runningBackends(each, deployment)).map(({ host }) => host),
  );
  const mayHaveProject = ({ name, allowedNetworks = ['*'] }: ClusterHost): boolean =>
    placed.has(name) ||
    ['*', ...deployment.networks.map((network) => network.name)].some((each) =>
      allowedNetworks.includes(each),
    );

  const unreached = new Map<string, string>();
  const reach = async ({ name, isDown }: ClusterHost): Promise<HostLink | undefined> => {
    if (isDown && placed.has(name)) throw downError(name);
    if (isDown) return void unreached.set(name, 'it is down');
    if (placed.has(name) || running.has(name)) return project.reach(name);
    return project.reach(name, { isQuiet: true }).catch((error: unknown) => {
      if (!(error instanceof OverlaydError)) throw error;
      return void unreached.set(name, error.message);
    });
  };
  const links = (await settled(deployment.cluster.hosts.filter(mayHaveProject).map(reach)))
    .filter((link) => link !== undefined)
    .sort((a, b) => naturalOrder(a.name, b.name));

  // Two commands take the locks in the same order, so one of them gets all.
  for (const link of links) await link.lock(project.name);
  const hosts = await settled(
    links.map(async (link) => ({ link, containers: await serviceContainers(link, project.name) })),
  );
  return { hosts, unreached };
}

export async function serviceContainers({ docker }: HostLink, project: string): Promise<ProjectContainer[]> {
  return (await projectContainers(docker, project)).filter(({ isOneOff }) => !isOneOff);
}

export function containersOf(
  service: string,
  { containers }: Pick<SurveyedHost, 'containers'>,
): ProjectContainer[] {
  return containers.filter((each) => each.service === service);
}

export const isRunning = ({ status }: ProjectContainer): boolean => status === 'running';

function downError(host: string): OverlaydError {
  return new OverlaydError(
    'OVL_DEPLOY_HOST_DOWN',
    printable(`host ${host} is down, and the files put services on it`),
    {
      hint: 'Start that host, remove it from x-hosts, or name only the services of other hosts as arguments.',
      exitCode: 3,
    },
  );
}
