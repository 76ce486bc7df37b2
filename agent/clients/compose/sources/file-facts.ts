/** Learns what the output of `config` omits about the files of containers: relative paths, and variables. */
import { isAbsolute } from 'node:path';
import { FILE_OBJECTS } from '../project.ts';
import type { Project } from '../project.ts';
import { mapOf, scalar } from '../schema-parts.ts';

const PROBE_KEY = 'x-overlayd-variables';

/** A line of a Compose file that makes Compose print "=VALUE" for each variable that is set. */
export function variablesProbe(project: Project): string {
  const entries = FILE_OBJECTS.flatMap((kind) => [...project[kind].values()])
    .flatMap(({ environment }) => environment ?? [])
    .filter((name) => /^[a-z_]\w*$/i.test(name))
    .map((name) => [name, `\${${name}+=}\${${name}-}`] as const);
  return `${PROBE_KEY}: ${JSON.stringify(Object.fromEntries(entries))}\n`;
}

/** `project` was read with the probe, and `unresolved` with --no-path-resolution. */
export function withFileFacts({ [PROBE_KEY]: probe, ...project }: Project, unresolved: Project): Project {
  const written = pathsOf(unresolved);
  const isRelative = (path = '/'): boolean => !isAbsolute(path) && !path.startsWith('~');
  const relative = [...pathsOf(project)].filter(([use]) => isRelative(written.get(use)));
  const variables = [...mapOf(scalar).parse(probe)].filter(([, text]) => text !== '');
  return {
    ...project,
    relativePaths: new Set(relative.map(([, path]) => path)),
    fileVariables: new Map(variables.map(([name, text]) => [name, text.slice(1)])),
  };
}

/** Each path, by a text that says where the project uses it. */
function pathsOf(project: Project): Map<string, string> {
  const paths = new Map<string, string>();
  for (const [name, { volumes }] of project.services) {
    for (const { type, source, target } of volumes)
      if (type === 'bind' && source !== undefined) paths.set(`services ${name} ${target}`, source);
  }
  for (const kind of FILE_OBJECTS) {
    for (const [name, { file }] of project[kind]) if (file !== undefined) paths.set(`${kind} ${name}`, file);
  }
  return paths;
}
