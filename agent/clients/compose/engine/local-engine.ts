/** Asks the Docker of this host, which may be stopped or missing, for what it has of a project. */
import { OverlaydError } from '../../../platform/base/errors.ts';
import { reasonOf } from '../../../platform/base/reason.ts';
import { DockerApi, isAbsent } from '../../../runtimes/engine-api/api.ts';
import { engineNetworks } from '../engine-networks.ts';
import type { EngineNetworks } from '../engine-networks.ts';
import type { ProjectNetwork } from '../networks.ts';
import { projectContainers } from './containers.ts';
import type { ProjectContainer } from './containers.ts';

const DEFAULT_HOST = 'unix:///var/run/docker.sock';
const ANSWER_MS = 5_000;

export interface LocalEngine extends EngineNetworks {
  readonly containers: readonly ProjectContainer[];
}

/** The path in the variable DOCKER_HOST, or Docker's default. Undefined if it names no Unix socket. */
export function dockerSocketOf(dockerHost: string | undefined): string | undefined {
  return /^unix:\/\/(.+)/.exec(dockerHost || DEFAULT_HOST)?.[1];
}

/** `dockerHost` is the variable DOCKER_HOST, which Compose uses too. */
export async function askLocalEngine(
  dockerHost: string | undefined,
  projectName: string,
  networks: readonly ProjectNetwork[],
): Promise<LocalEngine> {
  const empty: LocalEngine = { byName: new Map(), containers: [] };
  const socket = dockerSocketOf(dockerHost);
  if (socket === undefined) return { ...empty, failure: 'DOCKER_HOST is not a Unix socket' };

  let docker: DockerApi | undefined;
  try {
    docker = new DockerApi(socket, ANSWER_MS);
    const { byName } = await engineNetworks(docker, networks);
    return { byName, containers: await projectContainers(docker, projectName) };
  } catch (error) {
    if (!(error instanceof OverlaydError)) throw error;
    return isAbsent(error) ? empty : { ...empty, failure: reasonOf(error) };
  } finally {
    docker?.close();
  }
}
