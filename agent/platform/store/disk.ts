/** File system operations for the state directory. Files get mode 0600 and directories 0700. */
import {
  closeSync,
  fsyncSync,
  mkdirSync,
  openSync,
  readFileSync,
  renameSync,
  rmSync,
  writeFileSync,
} from 'node:fs';
import { dirname, join, resolve } from 'node:path';
import { OverlaydError } from '../base/errors.ts';
import { reasonOf } from '../base/reason.ts';
import { setting } from '../base/setting.ts';

export function temporaryOf(path: string): string {
  return `${path}.new`;
}

/**
 * Writes a temporary file and renames it, so that a crash of the daemon leaves the old or the new file, never
 * a part.
 */
export function replaceFile(path: string, text: string, temporary = temporaryOf(path)): void {
  try {
    writeFileSync(temporary, text, { mode: 0o600 });
  } catch (error) {
    // The part that was written would take the last free space from the other files.
    if (['ENOSPC', 'EDQUOT'].includes((error as NodeJS.ErrnoException).code ?? ''))
      rmSync(temporary, { force: true });
    throw error;
  }
  renameSync(temporary, path);
}

/**
 * Like `replaceFile`, but the content and the name are synced to disk, so they also survive a power failure.
 */
export function replaceFileDurably(path: string, text: string, temporary = temporaryOf(path)): void {
  writeDurably(temporary, text);
  renameSync(temporary, path);
  syncDirectory(dirname(path));
}

/** Syncs a directory, which makes the renames and links in it durable. */
export function syncDirectory(path: string): void {
  const fd = openSync(path, 'r');
  try {
    fsyncSync(fd);
  } catch (error) {
    // Some file systems neither support nor need the sync of a directory.
    if ((error as NodeJS.ErrnoException).code !== 'EINVAL') throw error;
  } finally {
    closeSync(fd);
  }
}

/** Creates the directory and its parents if they are missing, and syncs the new entries to disk. */
export function makeDirectory(path: string): void {
  const first = mkdirSync(path, { recursive: true, mode: 0o700 });
  if (first === undefined) return;
  const top = dirname(resolve(first));
  for (let at = dirname(resolve(path)); at.length >= top.length; at = dirname(at)) {
    syncDirectory(at);
    if (at === top) return;
  }
}

/** Writes a file in place and syncs its content. Its name is durable only after `syncDirectory`. */
export function writeDurably(path: string, text: string): void {
  const fd = openSync(path, 'w', 0o600);
  try {
    // writeFileSync writes everything or throws, whereas writeSync may write a part to a full disk and
    // succeed.
    writeFileSync(fd, text);
    fsyncSync(fd);
  } finally {
    closeSync(fd);
  }
}

/**
 * Call before a step on another host that cannot be undone. `what` is the state to be stored. Throws
 * OverlaydError.
 */
export function checkWritable(stateDir: string, what: string): void {
  const path = join(stateDir, 'probe.new');
  try {
    try {
      writeDurably(path, '\n');
    } finally {
      rmSync(path, { force: true });
    }
  } catch (cause) {
    throw stateDirectoryError(`${what} in ${stateDir}`, cause);
  }
}

/** Returns the text of a file, or undefined if the file does not exist. */
export function readIfAny(path: string): string | undefined {
  try {
    return readFileSync(path, 'utf8');
  } catch (error) {
    if ((error as NodeJS.ErrnoException).code === 'ENOENT') return undefined;
    throw error;
  }
}

/** The error for state that overlayd cannot work without. `what` follows the words "cannot store". */
export function stateDirectoryError(what: string, cause: unknown): OverlaydError {
  const isFull = ['ENOSPC', 'EDQUOT'].includes((cause as NodeJS.ErrnoException).code ?? '');
  const fix = isFull ? 'Free some space' : 'Make the directory writable for overlayd';
  return new OverlaydError('OVL_STATE_DIR', `cannot store ${what}: ${reasonOf(cause)}`, {
    hint: `${fix}, or set another ${setting('state-dir')}.`,
    cause,
  });
}
