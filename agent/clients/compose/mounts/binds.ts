/** Lists the paths that a service mounts from its host, and tells the project's files from the host's own. */
import { isAbsolute, relative, resolve } from 'node:path';
import { isSystemPath, isWithin, normalised } from '../host-ties/shared-files.ts';
import { FILE_OBJECTS } from '../project.ts';
import type { FileObjects, Project } from '../project.ts';

export const TARGET_DIRECTORIES = { configs: '/', secrets: '/run/secrets' } as const;

/** A bind mount, or a config or secret with a `file`, which Compose mounts in the same way. */
export interface Bind {
  readonly service: string;
  readonly target: string;
  /** The absolute path on this machine. */
  readonly source: string;
  /**
   * For a file of the project, its path from the project's directory, which is the same on every machine.
   * For a path of the host, that absolute path.
   */
  readonly key: string;
  readonly isWritable: boolean;
  /** The top-level config or secret that names the file. */
  readonly object?: { readonly kind: FileObjects; readonly name: string };
}

export function bindsOf(project: Project, directory: string, service: string): Bind[] {
  const definition = project.services.get(service);
  if (definition === undefined) return [];

  const bind = (path: string, target: string, isWritable: boolean): Bind => {
    const source = resolve(directory, path);
    const isInside = isWithin(source, resolve(directory)) && !isSystemPath(normalised(source));
    const isOwn = isInside || !isAbsolute(path) || project.relativePaths?.has(path) === true;
    const key = isOwn ? relative(directory, source) || '.' : source;
    return { service, target: resolve('/', target), source, key, isWritable };
  };
  const volumes = definition.volumes.flatMap(({ type, source, target, read_only: isReadOnly }) =>
    type === 'bind' && source !== undefined && target !== undefined ? bind(source, target, !isReadOnly) : [],
  );
  const objects = FILE_OBJECTS.flatMap((kind) =>
    definition[kind].flatMap((reference) => {
      const { source: name } = reference;
      const file = project[kind].get(name)?.file;
      return file === undefined
        ? []
        : { ...bind(file, targetOf(kind, reference), false), object: { kind, name } };
    }),
  );
  return [...volumes, ...objects];
}

/** The path of a config or secret in the container. */
export function targetOf(
  kind: FileObjects,
  reference: { source: string; target?: string | undefined },
): string {
  return resolve(TARGET_DIRECTORIES[kind], reference.target || reference.source);
}

export function isProjectFile({ key }: { readonly key: string }): boolean {
  return !isAbsolute(key);
}

/** A key as a user writes it. */
export function titleOf(key: string): string {
  return /^(?:\/|\.\.?(?:\/|$))/.test(key) ? key : `./${key}`;
}
