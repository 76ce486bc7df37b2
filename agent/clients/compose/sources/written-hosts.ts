/**
 * Finds the `x-hosts` that apply to each service, by following several files, `extends` and `include`.
 *
 * The merged project of Compose cannot tell them. Compose 2.26 replaces an earlier list, whereas Compose 5
 * appends to it, and both drop the top-level keys of an included file. The rules here are these:
 *
 *   - A later file replaces the value of an earlier one, and a service replaces the value that it extends.
 *   - The top of an included project gives the default of its services, and of the projects that it includes.
 *
 * As in Compose, a relative path starts at the project's directory, or in an extended file at that file's.
 */
import { existsSync, readFileSync } from 'node:fs';
import { dirname, isAbsolute, relative, resolve } from 'node:path';
import { OverlaydError } from '../../../platform/base/errors.ts';
import { reasonOf } from '../../../platform/base/reason.ts';
import { decodeText } from '../../../platform/config/files/text.ts';
import { placementError } from '../known-hosts.ts';
import type { ComposeProgram } from '../program.ts';
import { HOSTS_KEY } from '../project.ts';
import type { FileTop, Project } from '../project.ts';
import { readDocuments } from './documents.ts';
import type {
  HostsSetting,
  WrittenDocument,
  WrittenInclude,
  WrittenService,
  WrittenSsh,
} from './documents.ts';
import { checkLoads, withVariables } from './variables.ts';
import type { IncludedProject, ReadWith } from './variables.ts';
import type { WrittenNetworks } from './written-networks.ts';

interface Setting extends HostsSetting {
  /** The remote file in which Compose may have merged this list with another one. */
  readonly mergedIn?: string;
}

interface ServiceHosts {
  readonly own: Setting | undefined;
  /** One item for each `include` that has brought the service. Undefined stands for the including project. */
  readonly tops: readonly (FileTop | undefined)[];
}

export interface WrittenHosts extends ProjectHosts {
  /** Each `x-ssh`, in the order of merging. An included file comes before the file that includes it. */
  readonly ssh: readonly (WrittenSsh & { readonly file: string })[];
  /** The networks of each document, in the same order. */
  readonly networks: readonly WrittenNetworks[];
}

interface ProjectHosts {
  readonly top: FileTop | undefined;
  readonly services: ReadonlyMap<string, ServiceHosts>;
}

/** Where a file's relative paths start, and which variables it has. */
interface Scope {
  readonly directory: string;
  readonly nesting: readonly IncludedProject[];
}

interface SourceFile {
  /** The path as messages show it. */
  readonly name: string;
  readonly isRemote: boolean;
  readonly directory: string;
  readonly documents: readonly WrittenDocument[];
}

/** `sources` are the user's files, in their order. Throws OverlaydError. */
export async function readWrittenHosts(
  compose: ComposeProgram,
  read: ReadWith,
  sources: readonly string[],
): Promise<WrittenHosts> {
  // The walk relies on Compose to refuse missing files and cycles.
  await checkLoads(read);
  const paths = sources.map((source) => located(source, '.'));
  const directory = isAbsolute(paths[0]!) ? dirname(paths[0]!) : process.cwd();
  const walk = new Walk(compose, read);
  return {
    ...(await walk.project(paths, { directory, nesting: [] })),
    ssh: walk.ssh,
    networks: walk.networks,
  };
}

/** Replaces the `x-hosts` that Compose has merged. Throws OverlaydError. */
export function withWrittenHosts(project: Project, written: WrittenHosts): Project {
  const services = new Map(project.services);
  const includedTops = new Map<string, ServiceHosts['tops']>();
  for (const [name, definition] of project.services) {
    const found = written.services.get(name);
    if (found === undefined) {
      throw placementError(
        `cannot find the file that defines service "${name}", so its hosts are unknown`,
        'Give each file of "include" by a path that starts at the directory of the including file.',
      );
    }
    if (found.own?.mergedIn !== undefined) {
      throw placementError(
        `service "${name}" has a list as x-hosts in the remote file ${found.own.mergedIn}, which Compose may have merged with an inherited list`,
        'Write the hosts there as one string with commas, or set x-hosts of the service in a later, local file.',
      );
    }
    services.set(name, { ...definition, [HOSTS_KEY]: found.own?.value });
    if (found.tops.length > 0) includedTops.set(name, found.tops);
  }
  return { ...project, [HOSTS_KEY]: written.top?.keys[HOSTS_KEY], services, includedTops };
}

class Walk {
  readonly ssh: WrittenHosts['ssh'][number][] = [];
  readonly networks: WrittenNetworks[] = [];
  readonly #compose: ComposeProgram;
  readonly #read: ReadWith;
  readonly #files = new Map<string, Promise<SourceFile>>();

  constructor(compose: ComposeProgram, read: ReadWith) {
    this.#compose = compose;
    this.#read = read;
  }

  /** Merges the files of the main project, or of one entry of `include`. */
  async project(paths: readonly string[], scope: Scope): Promise<ProjectHosts> {
    let top: FileTop | undefined;
    const services = new Map<string, ServiceHosts>();
    for (const path of paths) {
      const file = await this.#file(path, scope);
      for (const document of file.documents) {
        top = laterTop(top, document, file.name);
        if (document.servicesTag !== undefined) services.clear();
        for (const { name, tag } of document.services) if (tag !== undefined) services.delete(name);
        for (const [name, later] of await this.#services(document, file, scope))
          services.set(name, merged(services.get(name), later));
        if (document.ssh !== undefined) this.ssh.push({ ...document.ssh, file: file.name });
        this.networks.push(document);
      }
    }
    return { top, services };
  }

  /** The services that one document includes or defines. */
  async #services(
    document: WrittenDocument,
    file: SourceFile,
    scope: Scope,
  ): Promise<Map<string, ServiceHosts>> {
    const services = new Map<string, ServiceHosts>();
    for (const include of document.includes) {
      // Of two included definitions, Compose prefers the first.
      for (const [name, included] of await this.#include(include, scope))
        services.set(name, merged(included, services.get(name)));
    }
    const included = new Map(services);
    for (const service of document.services.filter(({ tag }) => tag !== 'reset')) {
      const own = await this.#own(service.name, { written: document.services, included, file }, scope);
      services.set(service.name, { own, tops: included.get(service.name)?.tops ?? [] });
    }
    return services;
  }

  async #include(include: WrittenInclude, outer: Scope): Promise<[string, ServiceHosts][]> {
    const paths = include.paths.map((path) => located(path, outer.directory));
    const ownDirectory = isAbsolute(paths[0] ?? '') ? dirname(paths[0]!) : '.';
    const directory = resolve(outer.directory, include.directory ?? ownDirectory);
    const envFiles = include.envFiles.map((path) => resolve(outer.directory, path));
    const nesting = [...outer.nesting, { project_directory: directory, env_file: envFiles }];

    const { top, services } = await this.project(paths, { directory, nesting });
    return Array.from(services, ([name, { own, tops }]) => [
      name,
      { own, tops: tops.length === 0 ? [top] : tops.map((inner) => inner ?? top) },
    ]);
  }

  /** The `x-hosts` of a service, or else of the nearest service that it extends. */
  async #own(name: string, among: Siblings, scope: Scope): Promise<Setting | undefined> {
    const definitions = among.written.filter((service) => service.name === name);
    const hosts = definitions.findLast((service) => service.hosts !== undefined)?.hosts;
    if (hosts !== undefined) {
      const mayBeMerged = among.file.isRemote && Array.isArray(hosts.value) && hosts.value.length > 1;
      return mayBeMerged ? { ...hosts, mergedIn: among.file.name } : hosts;
    }

    const { tag, base } = definitions.at(-1) ?? {};
    const included = tag === undefined ? among.included?.get(name)?.own : undefined;
    if (included !== undefined || base === undefined) return included;

    const inherited = await this.#inherited(base, among, scope);
    // A "!reset" in the base does not reach what earlier files have set for this service.
    return inherited?.value === undefined ? undefined : inherited;
  }

  async #inherited(
    { service, file: path }: NonNullable<WrittenService['base']>,
    among: Siblings,
    scope: Scope,
  ): Promise<Setting | undefined> {
    if (path === undefined) return this.#own(service, among, scope);
    const file = await this.#file(located(path, scope.directory), scope);
    const written = file.documents.flatMap(({ services }) => services);
    return this.#own(service, { written, file }, { ...scope, directory: file.directory });
  }

  #file(path: string, { nesting }: Scope): Promise<SourceFile> {
    return this.#files.getOrInsertComputed(JSON.stringify([path, nesting]), async () => {
      const isRemote = !isAbsolute(path);
      const name = isRemote ? path : relative('.', path);
      const text = isRemote ? await this.#remoteText(path) : localText(path);
      const documents = await withVariables(this.#read, nesting, readDocuments(name, text));
      return { name, isRemote, directory: dirname(path), documents };
    });
  }

  /** Only Compose can fetch a file from a registry or a Git server, and it resolves `extends` on the way. */
  #remoteText(address: string): Promise<string> {
    const configFlags = ['--no-interpolate', '--no-consistency', '--no-normalize'];
    return this.#compose.config({ flags: ['-p', 'remote', '-f', address], configFlags });
  }
}

/** The services among which `extends` looks for a name. */
interface Siblings {
  readonly file: SourceFile;
  readonly written: readonly WrittenService[];
  readonly included?: ReadonlyMap<string, ServiceHosts>;
}

/** The absolute path of a local file. The address of a remote file stays as it is. */
function located(path: string, directory: string): string {
  const local = resolve(directory, path);
  return existsSync(local) ? local : path;
}

function localText(path: string): string {
  try {
    return decodeText(readFileSync(path));
  } catch (cause) {
    throw new OverlaydError('OVL_COMPOSE_FAILED', `cannot read ${path}: ${reasonOf(cause)}`, {
      hint: 'Check that you may read the files of the project.',
      cause,
    });
  }
}

function laterTop(
  earlier: FileTop | undefined,
  { hosts, similarKey }: WrittenDocument,
  file: string,
): FileTop | undefined {
  if (hosts !== undefined)
    return hosts.value === undefined ? undefined : { file, keys: { [HOSTS_KEY]: hosts.value } };
  return earlier ?? (similarKey === undefined ? undefined : { file, keys: { [similarKey]: '' } });
}

function merged(earlier: ServiceHosts | undefined, later: ServiceHosts | undefined): ServiceHosts {
  return { own: later?.own ?? earlier?.own, tops: [...(earlier?.tops ?? []), ...(later?.tops ?? [])] };
}
