/**
 * Decides which files make up the project, and where the override goes.
 *
 * Compose always gets an explicit list without the override. The result of an earlier run therefore never
 * influences the next one, and cannot break it by naming a service that no longer exists.
 */
import { existsSync } from 'node:fs';
import { basename, dirname, join, resolve } from 'node:path';
import { parse } from 'yaml';
import { z } from 'zod';
import { OverlaydError } from '../../platform/base/errors.ts';
import { quoted } from '../../platform/base/shell.ts';
import type { ComposeProgram, ConfigRequest } from './program.ts';

export const OVERRIDE_NAME = 'compose.override.yaml';
export const STANDARD_INPUT = '-';
/** Without a list of files, Compose reads the first existing file of each of these lists. */
const MAIN_NAMES = ['compose.yaml', 'compose.yml', 'docker-compose.yml', 'docker-compose.yaml'];
export const OVERRIDE_NAMES = [
  'compose.override.yml',
  OVERRIDE_NAME,
  'docker-compose.override.yml',
  'docker-compose.override.yaml',
];
/** Compose fills in the variables from the environment and from `.env`. */
const VARIABLES_FILE = 'x-list: "${COMPOSE_FILE:-}"\nx-separator: "${COMPOSE_PATH_SEPARATOR:-:}"\n';
const variablesSchema = z.object({ 'x-list': z.string(), 'x-separator': z.string() });

export interface ProjectFiles {
  /** The user's files, in the order in which Compose merges them. */
  readonly sources: readonly string[];
  readonly override: string;
  /** The user has a list of files, and the override is not in it. */
  readonly omitsOverride: boolean;
  /** The sources were given with -f. */
  readonly areGiven: boolean;
  /** The entries of COMPOSE_FILE. Compose looks for no override if there are any. */
  readonly listed: readonly string[];
  readonly separator: string;
}

/** `given` are the values of -f. Throws OverlaydError. */
export async function findFiles(compose: ComposeProgram, given: readonly string[]): Promise<ProjectFiles> {
  const request = { flags: ['-p', 'variables', '-f', STANDARD_INPUT], input: VARIABLES_FILE };
  const variables = variablesSchema.parse(parse(await compose.config(request), { schema: 'failsafe' }));
  const separator = variables['x-separator'];
  const listed = variables['x-list'].split(separator).filter((path) => path !== '');

  const named = given.length > 0 ? given : listed;
  const namedOverride = named.findLast((path) => basename(path) === OVERRIDE_NAME);
  const sources =
    named.length > 0
      ? named.filter((path) => path !== namedOverride)
      : MAIN_NAMES.filter((name) => existsSync(name)).slice(0, 1);
  checkSources(sources);

  return {
    sources,
    override: namedOverride ?? join(directoryOf(sources), OVERRIDE_NAME),
    omitsOverride: named.length > 0 && namedOverride === undefined,
    areGiven: given.length > 0,
    listed,
    separator,
  };
}

/** A project from a registry or a Git server has no directory of its own. */
function directoryOf([first]: readonly string[]): string {
  return existsSync(first!) ? dirname(first!) : '.';
}

/** The absolute directory at which the project's relative paths start. */
export function projectDirectory({ sources }: ProjectFiles): string {
  return resolve(directoryOf(sources));
}

function checkSources(sources: readonly string[]): void {
  if (sources.length === 0) {
    throw new OverlaydError('OVL_COMPOSE_NO_FILE', `there is no Compose file in ${process.cwd()}`, {
      hint: "Run this command in the project's directory, or name the file with -f.",
      exitCode: 2,
    });
  }
  if (sources.some((path) => path === STANDARD_INPUT || path === '/dev/stdin')) {
    throw new OverlaydError('OVL_USAGE', 'a project cannot come from standard input', {
      hint: 'Save it as a file, so that Compose can read it again with the override.',
      exitCode: 2,
    });
  }
}

/**
 * Makes Compose read the sources, followed by `more`. With -f, Compose takes `.env` from the directory of the
 * first file instead of the current one, so this uses -f only if the user has done so.
 */
export function reading(
  { sources, areGiven, separator }: ProjectFiles,
  projectName: string | undefined,
  more: readonly string[] = [],
): Required<Pick<ConfigRequest, 'flags' | 'variables'>> {
  const paths = [...sources, ...more];
  const flags = projectName === undefined ? [] : ['-p', projectName];
  return areGiven
    ? { flags: [...flags, ...paths.flatMap((path) => ['-f', path])], variables: {} }
    : { flags, variables: { COMPOSE_FILE: paths.join(separator) } };
}

/** The instruction that makes Compose read the sources, then `more`, and then the override. */
export function listAdvice(files: ProjectFiles, more: readonly string[] = []): string {
  const { sources, override, listed, separator } = files;
  const paths = [...new Set([...sources, ...more, override])];
  const assignment = `COMPOSE_FILE=${quoted(paths.join(separator))}`;
  // A variable of the shell would overrule a line in the file.
  return listed.length > 0
    ? `set ${assignment} in .env or wherever you define that variable`
    : `add the line ${assignment} to the file .env`;
}

/** Throws OverlaydError if COMPOSE_FILE would make Compose ignore the override, or overrule it. */
export function checkListed(files: ProjectFiles): void {
  const { areGiven, listed, override } = files;
  if (areGiven || listed.length === 0 || listed.at(-1) === override) return;
  const message = `COMPOSE_FILE does not end with ${override}, so Compose could start the services of other hosts`;
  throw new OverlaydError('OVL_COMPOSE_FILE_LIST', message, {
    hint: `To make Compose read it last, ${listAdvice(files)}.`,
  });
}
