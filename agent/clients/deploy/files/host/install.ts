/**
 * Receives files, and puts them in their places. Each file and each new tree appears in one step.
 *
 * The functions throw OverlaydError, or the errors of the file system.
 */
import { createHash, hash } from 'node:crypto';
import {
  chmod,
  copyFile,
  lchown,
  lstat,
  lutimes,
  mkdir,
  open,
  readdir,
  rename,
  rm,
  symlink,
  writeFile,
} from 'node:fs/promises';
import { dirname, join } from 'node:path';
import type { Readable } from 'node:stream';
import { OverlaydError } from '../../../../platform/base/errors.ts';
import { printable } from '../../../../platform/cli/output.ts';
import { makeDirectory, syncDirectory } from '../../../../platform/store/disk.ts';
import { isMissing } from '../../../compose/mounts/tree.ts';
import type { Entry, Tree } from '../../../compose/mounts/tree.ts';

/** Stores the files of `body` in the directory `incoming`, which loses its earlier content. */
export async function receive(incoming: string, files: Tree, body: Readable): Promise<void> {
  await removeTree(incoming);
  makeDirectory(incoming);

  const chunks = body[Symbol.asyncIterator]() as AsyncIterator<Buffer, undefined>;
  let rest: Buffer = Buffer.alloc(0);
  async function* contentOf({ path, sizeBytes, content }: Entry): AsyncGenerator<Buffer> {
    const digest = createHash('sha256');
    for (let left = sizeBytes; left > 0;) {
      const chunk = rest.length > 0 ? rest : (await chunks.next()).value;
      if (chunk === undefined) break;
      const part = chunk.subarray(0, left);
      rest = chunk.subarray(part.length);
      left -= part.length;
      digest.update(part);
      yield part;
    }
    if (digest.digest('hex') !== content) throw changedMeanwhile(path === '.' ? 'a file' : path);
  }

  try {
    for (const file of files)
      await writeFile(blobOf(incoming, file), contentOf(file), { mode: 0o600, flush: true });
    while ((await chunks.next()).done !== true);
  } catch (error) {
    await removeTree(incoming);
    throw error;
  }
}

export function changedMeanwhile(what: string): OverlaydError {
  return new OverlaydError('OVL_DEPLOY_FILES', printable(`${what} has changed since the plan was made`), {
    hint: 'Run this command again.',
  });
}

export function blobOf(incoming: string, { path }: Entry): string {
  return join(incoming, hash('sha256', path));
}

/** Creates `root`, which must not exist. */
export async function installTree(incoming: string, tree: Tree, root: string): Promise<void> {
  const temporary = temporaryOf(root);
  await mkdir(dirname(root), { recursive: true });
  await removeTree(temporary);
  await installEntries(incoming, tree, temporary);
  await rename(temporary, root);
  syncDirectory(dirname(root));
}

/** Creates or replaces the entries. A replaced file keeps its owner, whom a container may have chosen. */
export async function installEntries(incoming: string, entries: Tree, root: string): Promise<void> {
  for (const entry of entries) {
    const path = join(root, entry.path);
    if (entry.kind === 'directory') {
      await mkdir(path, 0o700);
      continue;
    }

    const temporary = temporaryOf(path);
    const { uid, gid } = await lstat(path).catch(() => entry);
    await rm(temporary, { force: true });
    if (entry.kind === 'link') await symlink(entry.content, temporary);
    else await move(blobOf(incoming, entry), temporary);
    await setAttributes(temporary, { ...entry, uid, gid });
    await rename(temporary, path);
  }

  // A directory may lose the right to be changed.
  const directories = entries.filter(({ kind }) => kind === 'directory');
  for (const path of new Set(entries.map((entry) => dirname(join(root, entry.path))))) syncDirectory(path);
  for (const entry of directories.toReversed()) await setAttributes(join(root, entry.path), entry);
}

function temporaryOf(path: string): string {
  return join(dirname(path), `.overlayd-${hash('sha256', path).slice(0, 12)}`);
}

async function move(from: string, to: string): Promise<void> {
  try {
    await rename(from, to);
  } catch (error) {
    if ((error as NodeJS.ErrnoException).code !== 'EXDEV') throw error;
    await copyFile(from, to);
    await using file = await open(to);
    await file.sync();
  }
}

async function setAttributes(path: string, { kind, uid, gid, mode, modifiedMs }: Entry): Promise<void> {
  // Some file systems have no owners, or deny root this change.
  if (process.getuid?.() === 0) await lchown(path, uid, gid).catch(() => undefined);
  if (kind !== 'link') await chmod(path, mode);
  await lutimes(path, new Date(), new Date(modifiedMs));
}

/** Also removes directories whose mode forbids changes. */
export async function removeTree(path: string): Promise<void> {
  try {
    if ((await lstat(path)).isDirectory()) {
      await chmod(path, 0o700);
      for (const name of await readdir(path)) await removeTree(join(path, name));
    }
    await rm(path, { recursive: true });
  } catch (error) {
    if (!isMissing(error)) throw error;
  }
}
