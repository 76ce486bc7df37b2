/** One change of a file, and its execution on the calling thread or in Node's thread pool. */
import { closeSync, openSync, rmSync, writeSync } from 'node:fs';
import { mkdir, open, rename, rm } from 'node:fs/promises';
import type { FileHandle } from 'node:fs/promises';
import { dirname } from 'node:path';
import { makeDirectory, replaceFile, replaceFileDurably, temporaryOf } from './disk.ts';

interface Replacement {
  readonly type: 'replace';
  readonly path: string;
  readonly text: string;
  /** The file must survive a power failure. Its directory is created if it is missing. */
  readonly isDurable: boolean;
}

/** It has an offset, so that a second execution changes nothing. */
interface Appendix {
  readonly type: 'append';
  readonly path: string;
  readonly text: string;
  readonly offset: number;
}

export type FileChange = Replacement | Appendix | { readonly type: 'remove'; readonly path: string };

/** Throws the system's error. */
export function applyNow(change: FileChange, temporary?: string): void {
  const { path } = change;
  if (change.type === 'remove') return rmSync(path, { force: true });
  if (change.type === 'append') return appendNow(change);
  if (!change.isDurable) return replaceFile(path, change.text, temporary);

  makeDirectory(dirname(path));
  replaceFileDurably(path, change.text, temporary);
}

/**
 * Rejects with the system's error. After `signal` is aborted, no further step changes the file, but a system
 * call that has begun still takes effect.
 */
export function applyInBackground(change: FileChange, signal: AbortSignal): Promise<void> {
  if (change.type === 'remove') return rm(change.path, { force: true });
  return change.type === 'append' ? append(change, signal) : replace(change, signal);
}

function appendNow({ path, text, offset }: Appendix): void {
  const bytes = Buffer.from(text);
  const fd = openSync(path, 'r+');
  try {
    for (let done = 0; done < bytes.length;)
      done += writeSync(fd, bytes, done, bytes.length - done, offset + done);
  } finally {
    closeSync(fd);
  }
}

function append({ path, text, offset }: Appendix, signal: AbortSignal): Promise<void> {
  const bytes = Buffer.from(text);
  return withFile(path, 'r+', async (file) => {
    // The file may have been replaced before it was opened.
    signal.throwIfAborted();
    for (let done = 0; done < bytes.length;)
      done += (await file.write(bytes, done, bytes.length - done, offset + done)).bytesWritten;
  });
}

async function replace({ path, text, isDurable }: Replacement, signal: AbortSignal): Promise<void> {
  const directory = dirname(path);
  const isNewDirectory =
    isDurable && (await mkdir(directory, { recursive: true, mode: 0o700 })) !== undefined;
  if (isNewDirectory) await syncDirectory(dirname(directory));

  const temporary = temporaryOf(path);
  try {
    await withFile(temporary, 'w', async (file) => {
      await file.writeFile(text);
      if (isDurable) await file.sync();
    });
    signal.throwIfAborted();
    await rename(temporary, path);
  } catch (error) {
    await rm(temporary, { force: true }).catch(() => undefined);
    throw error;
  }

  if (isDurable) await syncDirectory(directory);
}

async function syncDirectory(path: string): Promise<void> {
  try {
    await withFile(path, 'r', (directory) => directory.sync());
  } catch (error) {
    // Some file systems neither support nor need the sync of a directory.
    if ((error as NodeJS.ErrnoException).code !== 'EINVAL') throw error;
  }
}

async function withFile(
  path: string,
  flags: string,
  work: (file: FileHandle) => Promise<void>,
): Promise<void> {
  const file = await open(path, flags, 0o600);
  try {
    await work(file);
  } finally {
    await file.close();
  }
}
