/**
 * Opens a Compose project for a command that covers all its hosts: finds Compose, the files and the cluster.
 *
 * The links and the temporary directory end with the command, also if a signal ends it.
 */
import { setMaxListeners } from 'node:events';
import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import type { CliContext } from '../../platform/cli/context.ts';
import { findFiles } from '../compose/files.ts';
import type { ProjectFiles } from '../compose/files.ts';
import type { ComposeRequest } from '../compose/generate.ts';
import { checkProjectName, withOwnOverride } from '../compose/override-file.ts';
import { writtenHostNames } from '../compose/placement.ts';
import { ComposeProgram } from '../compose/program.ts';
import type { Project } from '../compose/project.ts';
import { readProject } from '../compose/sources/placed-project.ts';
import type { PlacedProject } from '../compose/sources/placed-project.ts';
import { refuseTemporary } from '../compose/sources/variables.ts';
import { findCluster } from './remote/cluster-access.ts';
import type { ClusterAccess } from './remote/cluster-access.ts';
import { readDestinations } from './remote/destinations.ts';
import { Logins } from './remote/logins.ts';

const SIGNALS = ['SIGINT', 'SIGTERM', 'SIGHUP'] as const;

export interface OpenProject extends ClusterAccess {
  readonly name: string;
  /** Compose without a Docker. */
  readonly compose: ComposeProgram;
  /** Its `sources` are all the user's files, with the user's own override. */
  readonly files: ProjectFiles;
  /** The project with all profiles, but without any `env_file` and `label_file`. */
  readonly outline: Project;
  /** A private temporary directory. */
  readonly scratch: string;
  /** Aborts when the command ends. Give it to each child process. */
  readonly signal: AbortSignal;
  /** The project for all hosts. Only the services of profiles lack their `env_file`. Throws OverlaydError. */
  placed(): Promise<PlacedProject>;
}

/** Throws OverlaydError. */
export async function withProject<T>(
  { environment }: CliContext,
  { file = [], projectName, socket }: ComposeRequest,
  work: (project: OpenProject) => Promise<T>,
): Promise<T> {
  const compose = await ComposeProgram.find(environment);
  const files = withOwnOverride(await findFiles(compose, file), file);
  const reader = await readProject(compose, files, projectName);
  const { outline } = reader;
  if (projectName === undefined) checkProjectName(files, outline.name);
  const destinations = readDestinations(reader);

  using lifetime = startLifetime();
  const { scratch, signal } = lifetime;
  const logins = new Logins({ compose, scratch, signal, environment });
  const access = await findCluster({ logins, placed: writtenHostNames(outline), destinations, socket });

  const known = access.cluster.hosts.map(({ name }) => name);
  let read: Promise<PlacedProject> | undefined;
  const placed = (): Promise<PlacedProject> => (read ??= reader.place(known, () => true));
  return await work({ ...access, name: outline.name, compose, files, outline, scratch, signal, placed });
}

function startLifetime(): Pick<OpenProject, 'scratch' | 'signal'> & Disposable {
  const scratch = makeScratch();
  const controller = new AbortController();
  setMaxListeners(0, controller.signal);
  const end = (): void => {
    for (const name of SIGNALS) process.off(name, onSignal);
    process.off('exit', end);
    controller.abort();
    rmSync(scratch, { recursive: true, force: true });
  };
  // Dying of the signal tells a calling shell to stop its script too.
  const onSignal = (name: NodeJS.Signals): void => {
    end();
    process.kill(process.pid, name);
  };
  for (const name of SIGNALS) process.on(name, onSignal);
  process.on('exit', end);
  return { scratch, signal: controller.signal, [Symbol.dispose]: end };
}

function makeScratch(): string {
  try {
    return mkdtempSync(join(tmpdir(), 'overlayd-'));
  } catch (error) {
    return refuseTemporary(error);
  }
}
