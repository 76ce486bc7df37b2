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
import { variablesProbe, withFileFacts } from './file-facts.ts';
import { readWrittenHosts, withWrittenHosts } from './written-hosts.ts';
import type { WrittenHosts } from './written-hosts.ts';
import { withWrittenNetworks } from './written-networks.ts';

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

/** A project whose files have been found, before the cluster is known. */
export interface ProjectReader {
  readonly written: WrittenHosts;
  /** The project without any `env_file` and `label_file`. Its relative paths are not resolved. */
  readonly outline: Project;
  /** Reads the project with the files of the services for which `hasFiles` holds. Throws OverlaydError. */
  place(known: readonly string[], hasFiles: (service: PlacedService) => boolean): Promise<PlacedProject>;
}

/** Throws OverlaydError. */
export async function readPlacedProject(
  compose: ComposeProgram,
  { files, projectName, known, host }: PlacementRequest,
): Promise<PlacedProject> {
  const reader = await readProject(compose, files, projectName);
  return reader.place(known, ({ hosts }) => hosts.includes(host));
}

/** Throws OverlaydError. */
export async function readProject(
  compose: ComposeProgram,
  files: ProjectFiles,
  projectName: string | undefined,
): Promise<ProjectReader> {
  // The services of all profiles need a host, because a later command may enable any profile. Profiles that
  // exclude each other may conflict, so Compose checks the project later, with the usual profiles.
  const { flags, variables } = reading(files, projectName, [STANDARD_INPUT]);
  const read = (input: string, more: readonly string[] = []): Promise<string> =>
    compose.config({
      flags: [...flags, '--profile', '*'],
      configFlags: ['--no-consistency', ...more],
      variables,
      input,
    });
  const written = await readWrittenHosts(compose, read, files.sources);

  const without = (keysOf: (service: string) => readonly string[]): string => {
    const entries = Array.from(written.services.keys(), (name) => {
      const resets = keysOf(name).map((key) => `${key}: !reset null`);
      return `${JSON.stringify(name)}: { ${resets.join(', ')} }`;
    });
    return `services: { ${entries.join(', ')} }\n`;
  };
  const parsed = (text: string): Project =>
    withWrittenNetworks(withWrittenHosts(parseProject(text), written), written.networks);
  const withoutFiles = without(() => FILE_KEYS);
  const outline = parsed(await read(withoutFiles, ['--no-path-resolution']));

  const place: ProjectReader['place'] = async (known, hasFiles) => {
    const services = placeServices(outline, known);
    const input = without((name) => {
      const service = services.find((each) => each.name === name);
      if (service === undefined || !hasFiles(service)) return FILE_KEYS;
      // Compose needs the variables of a service only once its profile is enabled.
      return service.definition.profiles.length > 0 ? ['env_file'] : [];
    });
    const project = withFileFacts(parsed(await read(input + variablesProbe(outline))), outline);
    return { project, services: placeServices(project, known) };
  };
  return { written, outline, place };
}
