/** Reads the project's files on the deploying machine, once for all hosts. */
import { lstatSync } from 'node:fs';
import { join } from 'node:path';
import { OverlaydError } from '../../../platform/base/errors.ts';
import { reasonOf } from '../../../platform/base/reason.ts';
import { quoted } from '../../../platform/base/shell.ts';
import { printable } from '../../../platform/cli/output.ts';
import { titleOf } from '../../compose/mounts/binds.ts';
import type { Bind } from '../../compose/mounts/binds.ts';
import { isAbsentPath, isMissing, readTree } from '../../compose/mounts/tree.ts';
import type { Entry, Tree } from '../../compose/mounts/tree.ts';
import type { Project } from '../../compose/project.ts';

export type LocalSource =
  | { readonly state: 'read'; readonly tree: Tree }
  | { readonly state: 'missing' | 'unreadable'; readonly error: OverlaydError };

const OTHERS_MAY_READ = 0o004;
const OTHERS_MAY_WRITE = 0o002;
const sources = new WeakMap<Project, Map<string, Promise<LocalSource>>>();

export function readLocal(project: Project, bind: Bind): Promise<LocalSource> {
  return sources.getOrInsert(project, new Map()).getOrInsertComputed(bind.source, () => read(bind));
}

async function read(bind: Bind): Promise<LocalSource> {
  if (await isAbsentPath(bind.source)) return { state: 'missing', error: missingSource(bind) };
  try {
    const tree = await readTree(bind.source);
    const special = tree.find(({ kind }) => kind === 'special');
    if (special === undefined) return { state: 'read', tree };
    const message = `cannot send ${pathIn(bind, special.path)} for service "${bind.service}", because it is a socket, a named pipe or a device`;
    const hint = "Remove it, or mount an absolute path outside the project, which is the host's own.";
    return { state: 'unreadable', error: filesError(message, hint) };
  } catch (cause) {
    return { state: 'unreadable', error: unreadableSource(bind, cause) };
  }
}

export function filesError(message: string, hint: string): OverlaydError {
  return new OverlaydError('OVL_DEPLOY_FILES', printable(message), { hint: printable(hint) });
}

/** A path inside a source, as the user knows it. */
export function pathIn({ key }: Bind, path: string): string {
  return titleOf(join(key, path));
}

export function missingSource({ service, key, source, isWritable }: Bind): OverlaydError {
  const isLink = lstatSync(source, { throwIfNoEntry: false })?.isSymbolicLink() === true;
  const fix = 'Create it, or correct the path in the Compose file.';
  return filesError(
    `service "${service}" mounts ${titleOf(key)}, which ${isLink ? 'is a link to a missing file' : 'does not exist'}`,
    isWritable && !isLink
      ? `${fix} If the service starts without data, run "mkdir -p ${quoted(source)}".`
      : fix,
  );
}

export function unreadableSource(bind: Bind, cause: unknown): OverlaydError {
  const { path = bind.source } = cause as NodeJS.ErrnoException;
  const subject = `cannot send ${path} for service "${bind.service}"`;
  // Node.js puts this character in place of bytes that it cannot decode.
  return isMissing(cause) && path.includes('\uFFFD')
    ? filesError(`${subject}, because its name is not UTF-8`, 'Rename it.')
    : filesError(
        `${subject}: ${reasonOf(cause)}`,
        'Make it readable, or move it out of the mounted directory.',
      );
}

/** Only root can give the host's files their owners. `uid` is the user on the host. */
export function ownerWarnings(bind: Bind, entries: Tree, host: string, uid: number): string[] {
  const needsOwner = ({ mode, kind }: Entry): boolean =>
    (mode & OTHERS_MAY_READ) === 0 ||
    (bind.isWritable && kind === 'directory' && (mode & OTHERS_MAY_WRITE) === 0);
  const entry = entries.find((each) => each.uid !== 0 && each.uid !== uid && needsOwner(each));
  if (uid === 0 || entry === undefined) return [];
  return [
    printable(
      `${pathIn(bind, entry.path)} belongs to user ${entry.uid} here, but will belong to user ${uid} on host ${host}. If service "${bind.service}" runs as user ${entry.uid}, give others access to it, or log in to the host as root.`,
    ),
  ];
}
