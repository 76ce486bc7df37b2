/** Writes the override, and protects the overrides that the user has written. */
import { randomUUID } from 'node:crypto';
import { existsSync, lstatSync, readFileSync } from 'node:fs';
import { open, rename, rm, stat } from 'node:fs/promises';
import { dirname, join } from 'node:path';
import { parse } from 'yaml';
import { OverlaydError } from '../../platform/base/errors.ts';
import { reasonOf } from '../../platform/base/reason.ts';
import { quoted } from '../../platform/base/shell.ts';
import { readIfAny } from '../../platform/store/disk.ts';
import { OVERRIDE_NAME, OVERRIDE_NAMES, listAdvice } from './files.ts';
import type { ProjectFiles } from './files.ts';
import { authorOf } from './override.ts';

const PUBLIC_MODE = 0o644;
const PRIVATE_MODE = 0o640;

/**
 * Throws OverlaydError if the user has an override. Compose finds only one override by itself, so the user's
 * would hide the generated one or be hidden by it, even under another name. `again` is the command to run
 * once COMPOSE_FILE lists the files.
 */
export function checkOwnOverride(files: ProjectFiles, again: string): void {
  const { override, listed } = files;
  const directory = dirname(override);
  const author = authorAt(override);
  const rivals = OVERRIDE_NAMES.filter((name) => name !== OVERRIDE_NAME)
    .map((name) => join(directory, name))
    .filter((path) => listed.length === 0 && existsSync(path));
  if (author === 'overlayd' && rivals.length === 0) return;

  const kept = unusedPath(directory);
  const move = `Run "mv ${quoted(override)} ${quoted(kept)}"`;
  const refusal = (message: string, steps: string): OverlaydError =>
    new OverlaydError('OVL_COMPOSE_OVERRIDE', message, { hint: `${steps}, and run "${again}".` });
  if (author === 'user') {
    // An override that the user's list omits may hold the settings for development.
    const steps = files.omitsOverride
      ? `Your list of files omits it, so only its name is needed. ${move}, ${listAdvice(files)}`
      : `Compose can read both overrides. ${move}, ${listAdvice(files, [kept])}`;
    throw refusal(`${override} is your own file, and overlayd does not change it`, steps);
  }
  if (author === 'both') {
    throw refusal(
      `${override} was edited after overlayd had written it`,
      `To discard the changes, run "rm ${quoted(override)}". To keep them, first copy only your own lines to ${kept}, ${listAdvice(files, [kept])}`,
    );
  }
  throw refusal(
    `Compose would read only one of your ${rivals[0]} and the generated ${override}`,
    `To use both, ${listAdvice(files, rivals.slice(0, 1))}`,
  );
}

/**
 * Adds the user's own override to the sources, wherever Compose would read it. A generated one stays out.
 * Throws OverlaydError if a generated one was edited, because those edits would be lost.
 */
export function withOwnOverride(files: ProjectFiles, given: readonly string[]): ProjectFiles {
  const { sources, override, listed, omitsOverride } = files;
  if (omitsOverride) return files;
  const author = authorAt(override);
  if (author === 'both') {
    throw new OverlaydError('OVL_COMPOSE_OVERRIDE', `${override} was edited after overlayd had written it`, {
      hint: `Keep only your own lines in that file, or run "rm ${quoted(override)}" to discard them.`,
    });
  }

  const named = given.length > 0 ? given : listed;
  if (named.length > 0) return author === 'user' ? { ...files, sources: named } : files;
  const own = OVERRIDE_NAMES.find((name) => (name === OVERRIDE_NAME ? author === 'user' : existsSync(name)));
  return own === undefined ? files : { ...files, sources: [...sources, own] };
}

/**
 * Throws OverlaydError if a generated override, which -p has given a name, makes plain Compose mean another
 * project than `name`. A deployment under the wrong name would start everything a second time.
 */
export function checkProjectName({ override }: ProjectFiles, name: string): void {
  const text = authorAt(override) === 'overlayd' ? readIfAny(override) : undefined;
  const { name: earlier = name } = (parse(text ?? '', { schema: 'failsafe', logLevel: 'silent' }) ?? {}) as {
    name?: string;
  };
  if (earlier === name) return;
  const message = `${override} was written for the project "${earlier}", but the files alone mean "${name}"`;
  throw new OverlaydError('OVL_COMPOSE_OVERRIDE', message, {
    hint: `Choose one with -p, or write "name: ${earlier}" at the top of the Compose file.`,
    exitCode: 2,
  });
}

/** A file that does not exist may be written, like one of overlayd. A link is always the user's. */
function authorAt(path: string): ReturnType<typeof authorOf> {
  try {
    const entry = lstatSync(path, { throwIfNoEntry: false });
    if (entry === undefined) return 'overlayd';
    return entry.isFile() ? authorOf(readFileSync(path)) : 'user';
  } catch (cause) {
    throw fileError('read', path, cause);
  }
}

function unusedPath(directory: string): string {
  for (let number = 1; ; number++) {
    const path = join(directory, `compose.local${number === 1 ? '' : number}.yaml`);
    if (!existsSync(path)) return path;
  }
}

/**
 * Replaces the file in one step, because Compose would start every service that a partial file omits. Returns
 * whether the content has changed. Throws OverlaydError.
 *
 * Unlike a state file, the override is in a user's directory. So the temporary file must be new, and root
 * gives it to the owner of the directory, who can then work without sudo. Only that owner and the
 * directory's group can read a private file.
 */
export async function writeOverride(path: string, text: string, isPrivate: boolean): Promise<boolean> {
  const mode = isPrivate ? PRIVATE_MODE : PUBLIC_MODE;
  const temporary = join(dirname(path), `.${OVERRIDE_NAME}.${randomUUID()}`);
  try {
    if (readIfAny(path) === text) return false;
    const { uid, gid } = await stat(dirname(path));
    const file = await open(temporary, 'wx', mode);
    try {
      await file.writeFile(text);
      await file.chmod(mode);
      // Some file systems have no owners, or deny root this change.
      if (process.getuid?.() === 0) await file.chown(uid, gid).catch(() => undefined);
      await file.sync();
    } finally {
      await file.close();
    }
    await rename(temporary, path);
    return true;
  } catch (cause) {
    await rm(temporary, { force: true }).catch(() => undefined);
    throw fileError('write', path, cause);
  }
}

function fileError(verb: 'read' | 'write', path: string, cause: unknown): OverlaydError {
  return new OverlaydError('OVL_COMPOSE_OVERRIDE', `cannot ${verb} ${path}: ${reasonOf(cause)}`, {
    hint: "Check that the project's directory has free space, and that you may change its files.",
    cause,
  });
}
