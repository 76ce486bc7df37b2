/**
 * Builds the fix that moves a Compose project from its bridges to the cluster's networks.
 *
 * The fix avoids "docker compose down", after which a database that stays on this host would get a new, empty
 * anonymous volume. A recreated container keeps its volumes. The bridges go first, because one may have the
 * name that the cluster's network needs in Docker.
 */
import { basename, dirname, join, relative } from 'node:path';
import { quoted } from '../../platform/base/shell.ts';
import type { ComposeContainer } from '../../runtimes/docker/compose-projects.ts';

const OVERRIDE = 'compose.override.yaml';
const DEFAULT_FILE = /^(docker-)?compose\.ya?ml$/;

export interface Split {
  readonly project: string;
  /** The containers on the bridges. There is at least one. */
  readonly containers: readonly ComposeContainer[];
  readonly bridges: readonly string[];
  /** The value of --network, if the project needs one. */
  readonly network: string | undefined;
}

export function rejoinAdvice({ project, containers, bridges, network }: Split): string {
  const { directory, files } = containers[0]!;
  const sources = files
    .filter((path) => basename(path) !== OVERRIDE)
    .map((path) => relative(directory, path));
  const [first = 'compose.yaml'] = sources;
  const needsFiles = sources.length > 1 || !DEFAULT_FILE.test(first);
  const fileFlags = (paths: readonly string[]): string[] =>
    needsFiles ? paths.flatMap((path) => ['-f', path]) : [];

  const stop = command('docker stop', containers.map(({ name }) => name).sort());
  const remove = command('docker network rm', bridges);
  const chosen = network === undefined ? [] : ['--network', network];
  const place = command('overlayd compose', ['-p', project, ...fileFlags(sources), ...chosen]);
  const withOverride = fileFlags([...sources, join(dirname(first), OVERRIDE)]);
  const up = command('docker compose', [...withOverride, 'up', '-d', '--force-recreate']);
  return [
    'A database on the bridge has its own data, which no other host has, so first save what you need of it.',
    `Then run ${stop} and ${remove}.`,
    `In ${directory || "the project's directory"}, with the same files and further flags as on the other hosts, run ${place} and ${up}.`,
    "The last command removes the containers of other hosts' services, and deletes no volume.",
    'If these are two separate projects, give one of them another name instead.',
  ].join(' ');
}

function command(program: string, words: readonly string[]): string {
  return `"${program} ${words.map(quoted).join(' ')}"`;
}
