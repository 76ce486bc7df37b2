/**
 * Reads a project and places its services, without a file that only another host's services need.
 *
 * Compose opens each `env_file` and `label_file` when it prints a project. So the project is read once
 * without any of them, which is enough to place it, and then with those of this host's services.
 */
import { STANDARD_INPUT, reading } from '../files.ts';
import type { ProjectFiles } from '../files.ts';
import { placeServices } from '../placement.ts';
import type { PlacedService } from '../placement.ts';
import type { ComposeProgram } from '../program.ts';
import { FILE_KEYS, parseProject } from '../project.ts';
import type { Project } from '../project.ts';
import { readWrittenHosts, withWrittenHosts } from './written-hosts.ts';

export interface PlacedProject {
  readonly project: Project;
  readonly services: readonly PlacedService[];
}

export interface PlacementRequest {
  readonly files: ProjectFiles;
  /** The value of -p. */
  readonly projectName: string | undefined;
  /** The names of all hosts. */
  readonly known: readonly string[];
  /** The host whose services have their files here. */
  readonly host: string;
}

/** Throws OverlaydError. */
export async function readPlacedProject(
  compose: ComposeProgram,
  { files, projectName, known, host }: PlacementRequest,
): Promise<PlacedProject> {
  // The services of all profiles need a host, because a later command may enable any profile. Profiles that
  // exclude each other may conflict, so Compose checks the project later, with the usual profiles.
  const { flags, variables } = reading(files, projectName, [STANDARD_INPUT]);
  const read = (input: string): Promise<string> =>
    compose.config({
      flags: [...flags, '--profile', '*'],
      configFlags: ['--no-consistency'],
      variables,
      input,
    });
  const written = await readWrittenHosts(compose, read, files.sources);

  const readWithout = async (keysOf: (service: string) => readonly string[]): Promise<PlacedProject> => {
    const entries = Array.from(written.services.keys(), (name) => {
      const resets = keysOf(name).map((key) => `${key}: !reset null`);
      return `${JSON.stringify(name)}: { ${resets.join(', ')} }`;
    });
    const merged = parseProject(await read(`services: { ${entries.join(', ')} }\n`));
    const project = withWrittenHosts(merged, written);
    return { project, services: placeServices(project, known) };
  };
  const { services } = await readWithout(() => FILE_KEYS);
  return readWithout((name) => {
    const service = services.find((each) => each.name === name);
    if (service?.hosts.includes(host) !== true) return FILE_KEYS;
    // Compose needs the variables of a service only once its profile is enabled.
    return service.definition.profiles.length > 0 ? ['env_file'] : [];
  });
}
