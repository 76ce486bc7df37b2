/**
 * Describes a file or a directory with everything below it, so that two machines can compare their copies.
 *
 * As in a bind mount, only the root's own symbolic link is followed. The functions throw the errors of the
 * file system. Small files are read synchronously, which is several times faster.
 */
import { createHash, hash } from 'node:crypto';
import { createReadStream, lstatSync, readFileSync, readdirSync, statSync } from 'node:fs';
import type { Stats } from 'node:fs';
import { readlink, stat } from 'node:fs/promises';
import { join } from 'node:path';
import { setImmediate } from 'node:timers/promises';

const SMALL_BYTES = 1024 * 1024;

export interface Entry {
  /** From the root, whose own path is ".". */
  readonly path: string;
  /** A special file is a socket, a named pipe or a device. */
  readonly kind: 'file' | 'directory' | 'link' | 'special';
  /** The SHA-256 digest of a file, or the target of a link. */
  readonly content: string;
  readonly sizeBytes: number;
  readonly mode: number;
  readonly uid: number;
  readonly gid: number;
  readonly modifiedMs: number;
}

/** A directory precedes its entries, and the order is the same on every machine. */
export type Tree = readonly Entry[];

/** An entry whose content has not been read. */
export interface Found {
  readonly path: string;
  readonly stats: Stats;
}

export async function* walk(root: string, path = '.'): AsyncGenerator<Found> {
  // The links to the hosts must be served meanwhile.
  await setImmediate();
  const stats = statsAt(root, path);
  yield { path, stats };
  if (!stats.isDirectory()) return;
  for (const name of readdirSync(join(root, path)).sort()) yield* walk(root, join(path, name));
}

export function statsAt(root: string, path: string): Stats {
  return path === '.' ? statSync(root) : lstatSync(join(root, path));
}

export function readTree(root: string): Promise<Tree> {
  return Array.fromAsync(walk(root), (found) => readEntry(root, found));
}

export async function readEntry(root: string, { path, stats }: Found): Promise<Entry> {
  const { uid, gid, mtimeMs: modifiedMs } = stats;
  const entry = { path, content: '', sizeBytes: 0, mode: stats.mode & 0o7777, uid, gid, modifiedMs };
  if (stats.isSymbolicLink()) return { ...entry, kind: 'link', content: await readlink(join(root, path)) };
  if (!stats.isFile()) return { ...entry, kind: stats.isDirectory() ? 'directory' : 'special' };

  const file = join(root, path);
  const chunks = stats.size <= SMALL_BYTES ? [readFileSync(file)] : createReadStream(file);
  const digest = createHash('sha256');
  let sizeBytes = 0;
  for await (const chunk of chunks as AsyncIterable<Buffer>) {
    digest.update(chunk);
    sizeBytes += chunk.length;
  }
  return { ...entry, kind: 'file', content: digest.digest('hex'), sizeBytes };
}

/** Times and owners are left out, because they differ between two checkouts of a project. */
export function signatureOf({ mode, kind, content }: Entry): string {
  return `${mode.toString(8)} ${kind} ${content}`;
}

export function digestOf(tree: Tree): string {
  return hash('sha256', JSON.stringify(tree.map((entry) => [entry.path, signatureOf(entry)])));
}

export function sizeOf(tree: Tree): number {
  return tree.reduce((sum, { sizeBytes }) => sum + sizeBytes, 0);
}

/** Whether an error of the file system says that a path does not exist. */
export function isMissing(error: unknown): boolean {
  return ['ENOENT', 'ENOTDIR'].includes((error as NodeJS.ErrnoException).code ?? '');
}

/** A path that this user may not look at is not known to be missing. */
export function isAbsentPath(path: string): Promise<boolean> {
  return stat(path).then(() => false, isMissing);
}
