/**
 * Refuses a deployment that would part a service from its data: a move, a further copy, or another mount.
 *
 * A host that has not answered may have the data, unless the project has never had a network in the cluster.
 */
import { z } from 'zod';
import { OverlaydError } from '../../../platform/base/errors.ts';
import { listedHosts } from '../../../platform/base/findings/limits.ts';
import { quoted } from '../../../platform/base/shell.ts';
import { printable } from '../../../platform/cli/output.ts';
import type { Deployment } from '../../compose/cluster.ts';
import { unlessMissing } from '../../compose/engine/containers.ts';
import type { Mount, ProjectContainer } from '../../compose/engine/containers.ts';
import { normalised } from '../../compose/host-ties/shared-files.ts';
import type { PlacedService } from '../../compose/placement.ts';
import { containersPerHost } from '../../compose/project.ts';
import type { Project } from '../../compose/project.ts';
import { isDataMount, storedData } from '../../compose/stored-data.ts';
import { hasBoundData } from '../files/plan-files.ts';
import { isFirstDeployment } from './networks.ts';
import { containersOf } from './survey.ts';
import type { Survey, SurveyedHost } from './survey.ts';
import type { TargetHost } from './target-host.ts';

export interface DataState {
  readonly project: Project;
  readonly directory: string;
  readonly deployment: Deployment;
  readonly survey: Survey;
  readonly targets: readonly TargetHost[];
}

interface Risk {
  readonly text: string;
  readonly fix: string;
}

/** Throws OverlaydError. With `isForced`, returns a warning for each risk instead. */
export async function checkData(
  services: readonly PlacedService[],
  state: DataState,
  isForced: boolean,
): Promise<string[]> {
  const warnings: string[] = [];
  for (const service of services) {
    const data = dataOf(service, state);
    if (data === undefined) continue;
    const risk = remount(service, state) ?? (await relocation(service, state));
    if (risk === undefined) continue;

    const message = printable(`service "${service.name}" stores data (${data}), and ${risk.text}`);
    if (!isForced) {
      throw new OverlaydError('OVL_DEPLOY_DATA', message, {
        hint: printable(
          `${risk.fix} Otherwise copy the data that you need, and repeat this command with "--force ${quoted(service.name)}".`,
        ),
      });
    }
    warnings.push(`${message}. No volume is deleted.`);
  }
  return warnings;
}

/** What shows that the service stores data, in its files, its images or its present containers. */
export function dataOf({ name, definition }: PlacedService, state: DataState): string | undefined {
  const declared = state.targets.flatMap(({ images }) => images.get(name)?.volumes ?? []);
  const [mount] = state.survey.hosts.flatMap((host) => containersOf(name, host)).flatMap(dataMounts);
  return (
    storedData(definition, state.deployment.services, declared) ??
    (mount && `a writable mount at ${mount.target}`)
  );
}

function dataMounts({ mounts }: ProjectContainer): Mount[] {
  return mounts.filter(({ type, source, isWritable }) => isWritable && isDataMount(type, source));
}

function remount(service: PlacedService, { project, targets }: DataState): Risk | undefined {
  for (const host of targets.filter(({ services }) => services.includes(service))) {
    const outdated = containersOf(service.name, host).filter(({ id }) => host.outdated.has(id));
    const lost = outdated.flatMap(dataMounts).find((mount) => !isKept(mount, service, host, project));
    if (lost === undefined) continue;
    const source = lost.type === 'volume' ? `the volume ${lost.source}` : lost.source;
    return {
      text: `its new container on host ${host.name} would no longer have ${source} at ${lost.target}`,
      fix: 'Give the service that mount again.',
    };
  }
  return undefined;
}

/** Compose gives a new container the former volume wherever it would otherwise get an anonymous one. */
function isKept(
  mount: Mount,
  { name, definition }: PlacedService,
  host: TargetHost,
  project: Project,
): boolean {
  const isAtTarget = (path = ''): boolean => normalised(path) === normalised(mount.target);
  const wanted = definition.volumes.find(({ target }) => isAtTarget(target));
  if (wanted === undefined) {
    const isDeclared = host.images.get(name)?.volumes.some(isAtTarget) === true;
    const isCovered = definition.tmpfs.some((entry) => isAtTarget(entry.split(':')[0]));
    return definition.volumes_from.length > 0 || (mount.type === 'volume' && isDeclared && !isCovered);
  }

  if (wanted.type !== mount.type) return false;
  if (wanted.source === undefined) return true;
  if (wanted.type === 'volume') return project.volumes.get(wanted.source)?.name === mount.source;
  return normalised(host.files.sourceOf(name, wanted.target!) ?? wanted.source) === normalised(mount.source);
}

async function relocation(service: PlacedService, state: DataState): Promise<Risk | undefined> {
  const { survey, deployment } = state;
  const isWanted = (host: string): boolean => service.hosts.includes(host);
  const occupied = survey.hosts
    .filter((host) => containersOf(service.name, host).length > 0)
    .map(({ link }) => link.name);
  const newcomers = service.hosts.filter((host) => !occupied.includes(host));
  const named = (hosts: readonly string[]): string =>
    `${hosts.length > 1 ? 'hosts' : 'host'} ${listedHosts(hosts)}`;
  const hasBind = service.definition.volumes.some(({ type, read_only }) => type === 'bind' && !read_only);
  const readOnly = hasBind ? ', or add ":ro" to each mount that it only reads' : '';
  const leaving = (hosts: readonly string[]): Risk => ({
    text: `its data would stay behind on ${listedHosts(hosts)}`,
    fix: `Keep ${named(hosts)} in its x-hosts${readOnly}.`,
  });
  if (!occupied.every(isWanted)) return leaving(occupied.filter((host) => !isWanted(host)));
  if (newcomers.length === 0 || containersPerHost(service.definition) === 0) return undefined;

  const found = await Promise.all(
    survey.hosts.map(async (host) => ((await hasData(service, host, state)) ? host.link.name : [])),
  );
  const holders = [...new Set([...occupied, ...found.flat()])];
  const empty = newcomers.filter((host) => !holders.includes(host));
  if (!holders.every(isWanted)) return leaving(holders.filter((host) => !isWanted(host)));
  if (holders.length > 0 && empty.length > 0) {
    return {
      text: `a copy on ${listedHosts(empty)} would start without the data on ${listedHosts(holders)}`,
      fix: `Keep only ${named(holders)} in its x-hosts${readOnly}.`,
    };
  }

  const [silent] = survey.unreached;
  if (isFirstDeployment(deployment) || silent === undefined) return undefined;
  return {
    text: `that data may be on ${listedHosts(survey.unreached.keys())}. Host ${silent[0]} cannot be asked: ${silent[1]}`,
    fix: 'Start that host, or give its SSH destination in x-ssh.',
  };
}

/** A volume that another service of that host uses says nothing about this one. */
async function hasData(service: PlacedService, { link }: SurveyedHost, state: DataState): Promise<boolean> {
  const { project, deployment, directory } = state;
  const keysOf = ({ definition }: PlacedService): string[] =>
    definition.volumes.flatMap(({ type, source, read_only: isReadOnly }) =>
      type === 'volume' && source !== undefined && isReadOnly !== true ? source : [],
    );
  const neighbours = deployment.services.filter(({ hosts }) => hosts.includes(link.name));
  const others = new Set(neighbours.includes(service) ? [] : neighbours.flatMap(keysOf));

  for (const key of new Set(keysOf(service)).difference(others)) {
    const name = encodeURIComponent(project.volumes.get(key)?.name ?? key);
    if ((await unlessMissing(link.docker.get(`/volumes/${name}`, z.object({})))) !== undefined) return true;
  }
  return hasBoundData(link, project, directory, service);
}
