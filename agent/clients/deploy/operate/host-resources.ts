/**
 * Removes the volumes and the local networks of a project from one host, after its containers.
 *
 * The files must declare such an object as their own, and its label must name the project. Either alone could
 * match another project's object on a host that the files do not name, or one that is now external.
 */
import { z } from 'zod';
import { OverlaydError } from '../../../platform/base/errors.ts';
import { EXIT } from '../../../platform/cli/context.ts';
import type { CliContext } from '../../../platform/cli/context.ts';
import { printNotes, printable } from '../../../platform/cli/output.ts';
import { COMPOSE_PROJECT } from '../../../overlay/endpoints/service-role.ts';
import { unlessMissing } from '../../compose/engine/containers.ts';
import type { Mount, ProjectContainer } from '../../compose/engine/containers.ts';
import { isLanDriver } from '../../compose/networks.ts';
import type { Project } from '../../compose/project.ts';
import type { OpenProject } from '../open-project.ts';
import type { HostLink } from '../remote/interface.ts';
import type { AskedHost } from './project-hosts.ts';

/** Docker gives an anonymous volume a random name of this form. */
const RANDOM_NAME = /^[\da-f]{64}$/;
/** Deleting many files takes long. */
const DELETE_MAX_MS = 3_600_000;
const volumesSchema = z.object({ Volumes: z.array(z.object({ Name: z.string() })).nullable() });

export function anonymousVolumes({ volumes }: Project, { mounts }: ProjectContainer): Mount[] {
  const declared = new Set(Array.from(volumes.values(), ({ name }) => name));
  return mounts.filter(
    ({ type, source }) => type === 'volume' && RANDOM_NAME.test(source) && !declared.has(source),
  );
}

/** `names` are the services whose volumes go, or none for all. Throws OverlaydError. */
export async function removeVolumes(
  context: CliContext,
  { name: project, outline }: OpenProject,
  { link, containers }: AskedHost,
  names: readonly string[],
): Promise<void> {
  const usedBy = (isChosen: boolean): Set<string | undefined> =>
    new Set(
      [...outline.services]
        .filter(([name]) => (names.length === 0 || names.includes(name)) === isChosen)
        .flatMap(([, { volumes }]) => volumes.filter(({ type }) => type === 'volume'))
        .map(({ source }) => source),
    );
  const keys = usedBy(true).difference(usedBy(false));
  const declared = [...outline.volumes].filter(([key, { external }]) => keys.has(key) && !external);

  const query = new URLSearchParams({
    filters: JSON.stringify({ label: [`${COMPOSE_PROJECT}=${project}`] }),
  });
  const labelled = (await link.docker.get(`/volumes?${query.toString()}`, volumesSchema)).Volumes ?? [];
  const volumes = new Set([
    ...labelled.map(({ Name }) => Name).filter((name) => declared.some(([, each]) => each.name === name)),
    ...containers.flatMap((each) => anonymousVolumes(outline, each)).map(({ source }) => source),
  ]);
  for (const name of volumes) {
    const isRemoved = await remove(context, link, `volume ${name}`, `/volumes/${encodeURIComponent(name)}`);
    if (!isRemoved) context.exitCode = EXIT.failed;
  }
}

/** The networks of the cluster stay. Throws OverlaydError. */
export async function removeLocalNetworks(
  context: CliContext,
  { name: project, outline }: OpenProject,
  link: HostLink,
): Promise<void> {
  const declared = [...outline.networks.values()].filter(({ external }) => !external);
  for (const { Id, Name, Driver, Labels } of await link.docker.networks()) {
    const isOwn = Labels[COMPOSE_PROJECT] === project && declared.some(({ name }) => name === Name);
    if (isOwn && (Driver === 'bridge' || isLanDriver(Driver)))
      await remove(context, link, `network ${Name}`, `/networks/${Id}`);
  }
}

/** Docker refuses to remove what a container still uses. */
async function remove(context: CliContext, link: HostLink, subject: string, route: string): Promise<boolean> {
  try {
    await unlessMissing(link.docker.change('DELETE', route, undefined, DELETE_MAX_MS));
    context.err(`${printable(`removed ${subject} on ${link.name}`)}\n`);
    return true;
  } catch (error) {
    if (!(error instanceof OverlaydError) || error.code !== 'OVL_DOCKER_REFUSED') throw error;
    printNotes(context, [`the ${subject} stays: ${error.message}`]);
    return false;
  }
}
