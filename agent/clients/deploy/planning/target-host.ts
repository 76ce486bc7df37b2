/** Prepares one host for a deployment: its checks, files, override and images. No container changes. */
import { SerialQueue } from '../../../platform/base/serial-queue.ts';
import type { Deployment } from '../../compose/cluster.ts';
import { engineNetworks } from '../../compose/engine-networks.ts';
import type { Image } from '../../compose/engine/image.ts';
import { checkNetworks } from '../../compose/network-checks.ts';
import { projectDirectory } from '../../compose/files.ts';
import { overrideText } from '../../compose/override.ts';
import type { PlacedService } from '../../compose/placement.ts';
import type { Project } from '../../compose/project.ts';
import { hasVirtualIp, whyNotReplaceable } from '../../compose/replaceable.ts';
import { planFiles } from '../files/plan-files.ts';
import type { HostFiles } from '../files/plan-files.ts';
import { HostCompose } from '../host-compose.ts';
import type { ComposeChoices } from '../host-compose.ts';
import type { OpenProject } from '../open-project.ts';
import type { Progress } from '../progress.ts';
import { checkOn } from '../settle.ts';
import { fetchImages } from './images.ts';
import { findOutdated } from './outdated.ts';
import type { HostView } from './outdated.ts';
import { containersOf } from './survey.ts';
import type { SurveyedHost } from './survey.ts';

export interface TargetHost extends SurveyedHost, HostView {
  readonly name: string;
  /** With this host's Docker and this host as `cluster.self`. */
  readonly deployment: Deployment;
  /** The services that the deployment runs here. */
  readonly services: readonly PlacedService[];
  readonly files: HostFiles;
  readonly images: ReadonlyMap<string, Image>;
  /** Why a container must be replaced, by its ID. */
  readonly outdated: Map<string, string>;
  /** Two commands of Compose must not both create a volume or a network. */
  readonly queue: SerialQueue;
  /** Writes the override with which new containers are created. */
  writeOverride(existing: Deployment['existing']): Promise<void>;
}

export interface Preparation {
  readonly open: OpenProject;
  readonly project: Project;
  readonly deployment: Deployment;
  readonly enabled: HostView['enabled'];
  /** The services that the deployment may change. */
  readonly selected: readonly PlacedService[];
  readonly choices: ComposeChoices;
  readonly pullsAll: boolean;
  readonly isForced: boolean;
  readonly progress: Progress;
}

/** Throws OverlaydError. */
export async function prepareHost(surveyed: SurveyedHost, preparation: Preparation): Promise<TargetHost> {
  const { open, project, enabled, selected, choices, pullsAll, isForced, progress } = preparation;
  const { link, containers } = surveyed;
  const { name } = link;
  const services = selected.filter(({ hosts }) => hosts.includes(name));

  const { cluster, networks } = preparation.deployment;
  const deployment = {
    ...preparation.deployment,
    cluster: { ...cluster, self: cluster.hosts.find((each) => each.name === name)! },
    engine: await engineNetworks(link.docker, networks),
  };
  checkOn(name, () => checkNetworks(deployment));
  const files = await planFiles(link, project, projectDirectory(open.files), services, containers, {
    isForced,
  });

  const compose = new HostCompose(link, open, choices);
  const write = (
    existing: Deployment['existing'],
    isLabelled: (service: PlacedService) => boolean,
  ): Promise<void> =>
    compose.setOverride(
      overrideText({
        ...deployment,
        host: name,
        project,
        existing,
        virtualIps: new Set(deployment.services.filter(isLabelled).map((each) => each.name)),
        paths: files.paths,
        projectName: choices.projectName,
        command: 'overlayd deploy',
      }),
    );
  const isLabelled = (service: PlacedService): boolean => hasVirtualIp(service, containers) === true;
  await write(deployment.existing, isLabelled);

  const hashes = services.length === 0 ? new Map<string, string>() : await compose.hashes();
  const images = await fetchImages({ link, compose, deployment, services, pullsAll, progress });
  const host = { ...surveyed, name, deployment, enabled, services, compose, files, images };
  const outdated = await findOutdated(host, services, hashes);

  const writeOverride: TargetHost['writeOverride'] = (existing) =>
    write(existing, (service) => {
      const keepsContainer = containersOf(service.name, host).some(({ id }) => !outdated.has(id));
      if (keepsContainer || !services.includes(service)) return isLabelled(service);
      return whyNotReplaceable(service, deployment, images.get(service.name)) === undefined;
    });
  return { ...host, outdated, queue: new SerialQueue(), writeOverride };
}
