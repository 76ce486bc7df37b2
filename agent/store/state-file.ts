import { closeSync, fsyncSync, mkdirSync, openSync, readFileSync, renameSync, writeFileSync } from 'node:fs';
import { dirname, resolve } from 'node:path';
import type { z } from 'zod';
import { OverlaydError } from '../base/errors.ts';
import { reasonOf } from '../base/reason.ts';

/**
 * Writes a file of the state folder (mode 0600) and renames it into place, so that a crash leaves the old or the new
 * file, never a partial one.
 */
export function replaceFile(path: string, text: string): void {
  const beside = `${path}.new`;
  writeFileSync(beside, text, { mode: 0o600 });
  renameSync(beside, path);
}

/** Like replaceFile, but the file and its name are synced to disk on return. */
export function replaceFileDurably(path: string, text: string): void {
  const beside = `${path}.new`;
  writeDurably(beside, text);
  renameSync(beside, path);
  syncFolder(dirname(path));
}

/** Syncs a folder, which makes renames and links in it durable. */
export function syncFolder(path: string): void {
  const fd = openSync(path, 'r');
  try {
    fsyncSync(fd);
  } catch (error) {
    // Some file systems don't support this, and don't need it.
    if ((error as NodeJS.ErrnoException).code !== 'EINVAL') throw error;
  } finally {
    closeSync(fd);
  }
}

/** Creates the folder for persistent files if needed, and syncs it. */
export function makeFolder(path: string): void {
  const first = mkdirSync(path, { recursive: true, mode: 0o700 });
  if (first === undefined) return;
  const top = dirname(resolve(first));
  for (let at = dirname(resolve(path)); at.length >= top.length; at = dirname(at)) {
    syncFolder(at);
    if (at === top) return;
  }
}

/** Writes a separate file and syncs its contents; `syncFolder` makes its name durable. */
export function writeDurably(path: string, text: string): void {
  const fd = openSync(path, 'w', 0o600);
  try {
    // Writes everything or throws; writeSync may write a part on a full disk and succeed.
    writeFileSync(fd, text);
    fsyncSync(fd);
  } finally {
    closeSync(fd);
  }
}

/** Text of a file; undefined if there is none. */
export function readIfAny(path: string): string | undefined {
  try {
    return readFileSync(path, 'utf8');
  } catch (error) {
    if ((error as NodeJS.ErrnoException).code === 'ENOENT') return undefined;
    throw error;
  }
}

/** Reads and validates a file. Returns undefined if it is missing or invalid; `unusable` gets the reason. */
export function readState<T>(
  path: string,
  schema: z.ZodType<T>,
  unusable: (error: Error) => void,
): T | undefined {
  try {
    const text = readIfAny(path);
    return text === undefined ? undefined : schema.parse(JSON.parse(text));
  } catch (error) {
    unusable(error as Error);
    return undefined;
  }
}

/** Like readState, but moves a damaged file aside; `damaged` gets the reason and the new path. */
export function readOrPutAside<T>(
  path: string,
  schema: z.ZodType<T>,
  damaged: (error: Error, aside: string) => void,
): T | undefined {
  return readState(path, schema, (error) => {
    const aside = `${path}.damaged`;
    damaged(error, aside);
    try {
      renameSync(path, aside);
    } catch {
      // Could not be moved; the next write replaces it.
    }
  });
}

/** Like readOrPutAside, for state that must not be reset because of a disk error: throws OverlaydError then. */
export function readKept<T>(
  path: string,
  what: string,
  schema: z.ZodType<T>,
  damaged: (error: Error, aside: string) => void,
): T | undefined {
  return readOrPutAside(path, schema, (error, aside) => {
    if ('syscall' in error) throw stateFolderError(`${what} in ${path}`, error);
    damaged(error, aside);
  });
}

/** Writes state that must be on disk before it is announced to other hosts. Throws OverlaydError. */
export function keepDurably(path: string, what: string, text: string): void {
  try {
    makeFolder(dirname(path));
    replaceFileDurably(path, text);
  } catch (cause) {
    throw stateFolderError(`${what} in ${path}`, cause);
  }
}

/** For state that overlayd requires; `what` follows "cannot store". */
export function stateFolderError(what: string, cause: unknown): OverlaydError {
  const isFull = ['ENOSPC', 'EDQUOT'].includes((cause as NodeJS.ErrnoException).code ?? '');
  const cure = isFull ? 'Free some space' : 'Make the folder writable for overlayd';
  return new OverlaydError('OVL_STATE_DIR', `cannot store ${what}: ${reasonOf(cause)}`, {
    hint: `${cure}, or set another one with --state-dir.`,
    cause,
  });
}
