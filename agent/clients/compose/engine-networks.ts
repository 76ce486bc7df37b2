/**
 * Finds the networks that Docker has from the time before the project was on overlayd.
 *
 * Compose finds an external network by its name alone, so it would start the project on a former bridge of
 * that name. The advice avoids "docker compose down", after which containers get new anonymous volumes.
 */
import { OverlaydError } from '../../platform/base/errors.ts';
import { quoted } from '../../platform/base/shell.ts';
import { COMPOSE_PROJECT } from '../../overlay/endpoints/service-role.ts';
import type { DockerApi } from '../../runtimes/engine-api/api.ts';
import { composeDefaultName, isLanDriver } from './networks.ts';
import type { ProjectNetwork } from './networks.ts';

const ANSWER_MS = 5_000;
const STACK_LABEL = 'com.docker.stack.namespace';

interface EngineNetwork {
  readonly driver: string;
  readonly labels: Readonly<Record<string, string>>;
  /** Running or stopped containers are attached to it. */
  readonly isInUse: boolean;
}

export interface EngineNetworks {
  /** Docker's networks that have a name from the project, by name. */
  readonly byName: ReadonlyMap<string, EngineNetwork>;
  /** Why a running Docker could not be asked. */
  readonly failure?: string;
}

/** Throws OverlaydError. */
export async function engineNetworks(
  docker: DockerApi,
  networks: readonly ProjectNetwork[],
): Promise<EngineNetworks> {
  const byName = new Map<string, EngineNetwork>();
  const names = new Set(networks.flatMap(({ name, definition }) => [name, definition.name]));
  for (const { Id, Name, Driver, Labels } of await docker.networks()) {
    if (!names.has(Name)) continue;
    const containers = await docker.existing([Id, Name], AbortSignal.timeout(ANSWER_MS));
    byName.set(Name, { driver: Driver, labels: Labels, isInUse: containers.length > 0 });
  }
  return { byName };
}

/** `networks` are those of overlayd that this host's services use. Throws OverlaydError. */
export function refuseTakenNames(
  projectName: string,
  networks: readonly ProjectNetwork[],
  { byName }: EngineNetworks,
): void {
  const names = new Set(networks.map(dockerName));
  // The user's own macvlan network may be on a TAP of overlayd, and overlayd's driver may have any name.
  const isApart = ({ driver, labels }: EngineNetwork): boolean =>
    isLanDriver(driver) ? labels[COMPOSE_PROJECT] === projectName : ['bridge', 'overlay'].includes(driver);
  const taken = [...byName].filter(([name, found]) => names.has(name) && isApart(found));
  if (taken.length === 0) return;

  const described = taken.map(([name, { driver }]) => `"${name}" (driver ${driver})`).join(', ');
  const fixes = Map.groupBy(taken, ([, { labels }]) =>
    labels[COMPOSE_PROJECT] === projectName ? COMPOSE_PROJECT : labels[STACK_LABEL],
  )
    .entries()
    .map(([owner, group]) => {
      const removal = `docker network rm ${group.map(([name]) => quoted(name)).join(' ')}`;
      if (owner === undefined)
        return `Disconnect the containers and run "${removal}", or give the project's network another name.`;
      if (owner !== COMPOSE_PROJECT) return `Remove the stack with "docker stack rm ${quoted(owner)}".`;
      return `Stop the project with "docker compose -p ${projectName} stop && ${removal}". Then run this command again, and recreate the containers as with "docker compose up -d --force-recreate", which keeps their volumes.`;
    });
  throw new OverlaydError(
    'OVL_NETWORK_EXISTS',
    `Docker on this host still has its own network ${described}, so Compose would start the services there, apart from the other hosts`,
    { hint: `${[...fixes].join(' ')} Nothing was changed.` },
  );
}

export function dockerName({ kind, name, definition }: ProjectNetwork): string {
  return kind === 'created' ? definition.name : name;
}

/** Compose 2 does not recreate a container if only the name of its network has changed. */
export function formerNetworkWarnings(
  projectName: string,
  networks: readonly ProjectNetwork[],
  engine: EngineNetworks,
): string[] {
  if (engine.failure !== undefined && networks.length > 0) {
    return [
      `cannot check whether Docker still has the project's former bridge networks: ${engine.failure}. If "docker network ls" lists one, remove it before you start the services.`,
    ];
  }

  return networks.flatMap((network) => {
    const former = network.definition.name;
    const found = former === dockerName(network) ? undefined : engine.byName.get(former);
    const isOwn =
      former === composeDefaultName(projectName) || found?.labels[COMPOSE_PROJECT] === projectName;
    if (found?.isInUse !== true || !isOwn) return [];
    return `containers on this host are still on the project's former network "${former}", apart from the other hosts. To move them to "${network.name}", recreate the containers as with "docker compose up -d --force-recreate", which keeps their volumes.`;
  });
}
