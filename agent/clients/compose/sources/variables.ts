/**
 * Lets Compose fill in the variables of texts, as it would in one of the project's files.
 *
 * The texts go into a service that replaces all others, in a last file of the project. An included file has
 * the variables of its own `.env` too, so its texts go into a file that is included in the same way.
 */
import { mkdtempDisposable, writeFile } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { parse } from 'yaml';
import { z } from 'zod';
import { OverlaydError } from '../../../platform/base/errors.ts';
import { reasonOf } from '../../../platform/base/reason.ts';

/** Returns the output of `config` for the project with `lastFile` as its last file. */
export type ReadWith = (lastFile: string) => Promise<string>;

/** The keys of an entry of `include` that decide its variables. The paths are absolute. */
export interface IncludedProject {
  readonly project_directory: string;
  readonly env_file: readonly string[];
}

const probeSchema = z.object({ services: z.object({ probe: z.object({ 'x-texts': z.array(z.string()) }) }) });
const WITHOUT_SERVICES = 'services: !override {}\njobs: !reset null\n';

/** Throws OverlaydError if Compose cannot merge the files. It needs none of the files that services name. */
export async function checkLoads(read: ReadWith): Promise<void> {
  await filledTexts(read, [], ['']);
}

/** Fills in the variables in each text of `value`. `nesting` begins with the outermost included project. */
export async function withVariables<T>(
  read: ReadWith,
  nesting: readonly IncludedProject[],
  value: T,
): Promise<T> {
  const found = new Set<string>();
  const json = JSON.stringify(value, (_key, each: unknown) => {
    if (typeof each === 'string' && each.includes('$')) found.add(each);
    return each;
  });
  if (found.size === 0) return value;

  const texts = [...found];
  const filled = await filledTexts(read, nesting, texts);
  return JSON.parse(json, (_key, each: unknown) => filled[texts.indexOf(each as string)] ?? each) as T;
}

async function filledTexts(
  read: ReadWith,
  nesting: readonly IncludedProject[],
  texts: readonly string[],
): Promise<string[]> {
  const ask = async (file: string): Promise<string[]> => {
    const output: unknown = parse(await read(`${WITHOUT_SERVICES}---\n${file}`), { schema: 'failsafe' });
    return probeSchema.parse(output).services.probe['x-texts'];
  };
  let file = JSON.stringify({ services: { probe: { image: 'probe', 'x-texts': texts } } });
  if (nesting.length === 0) return ask(file);

  await using directory = await mkdtempDisposable(join(tmpdir(), 'overlayd-compose-')).catch(refuseTemporary);
  for (const [depth, project] of nesting.toReversed().entries()) {
    const path = join(directory.path, `${depth}.yaml`);
    await writeFile(path, file).catch(refuseTemporary);
    file = JSON.stringify({ include: [{ path, ...project }] }).replaceAll('$', '$$$$');
  }
  return await ask(file);
}

export function refuseTemporary(cause: unknown): never {
  throw new OverlaydError('OVL_COMPOSE_FAILED', `cannot write a file in ${tmpdir()}: ${reasonOf(cause)}`, {
    hint: 'Set TMPDIR to a directory that you may change, and that has free space.',
    cause,
  });
}
