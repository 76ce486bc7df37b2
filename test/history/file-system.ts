/**
 * The calls of the file system that a simulated daemon reports to its disk (disk.ts).
 *
 * In the background, the write of a file and the sync of a directory each take the scheduler's `writeMs`. A
 * call that blocks the daemon takes no virtual time.
 */
import * as fs from 'node:fs';
import { Timeout, current } from './process.ts';

function sync(fd: number): void {
  const stats = fs.fstatSync(fd);
  // The file may have been renamed or removed since it was opened.
  if (stats.nlink > 0)
    current.machine.disk.noteSync(fs.readlinkSync(`/proc/self/fd/${fd}`), stats.isDirectory());
}

function renameSync(from: string, to: string): void {
  fs.renameSync(from, to);
  current.machine.disk.noteRename(from, to);
}

function linkSync(from: string, to: string): void {
  fs.linkSync(from, to);
  current.machine.disk.noteLink(from, to);
}

function rmSync(path: string, options?: fs.RmOptions): void {
  fs.rmSync(path, options);
  current.machine.disk.noteRemoval(path);
}

function diskDelay(): Promise<void> {
  return new Promise((resolve) => void new Timeout(resolve, current.scheduler.writeMs));
}

/** The part of Node's FileHandle that the daemon uses. */
class FileHandle {
  readonly #fd: number;

  constructor(fd: number) {
    this.#fd = fd;
  }

  async writeFile(text: string): Promise<void> {
    await diskDelay();
    fs.writeFileSync(this.#fd, text);
  }

  async write(bytes: Buffer, offset: number, length: number, position: number): Promise<object> {
    await diskDelay();
    return { bytesWritten: fs.writeSync(this.#fd, bytes, offset, length, position) };
  }

  async sync(): Promise<void> {
    if (fs.fstatSync(this.#fd).isDirectory()) await diskDelay();
    sync(this.#fd);
  }

  async close(): Promise<void> {
    fs.closeSync(this.#fd);
  }
}

export const BLOCKING_CALLS = {
  fsyncSync: sync,
  fdatasyncSync: sync,
  renameSync,
  linkSync,
  rmSync,
  unlinkSync: rmSync,
};

export const BACKGROUND_CALLS = {
  open: async (path: string, flags: string, mode?: number) => new FileHandle(fs.openSync(path, flags, mode)),
  mkdir: async (path: string, options: fs.MakeDirectoryOptions) => fs.mkdirSync(path, options),
  rename: async (from: string, to: string) => renameSync(from, to),
  rm: async (path: string, options?: fs.RmOptions) => rmSync(path, options),
};
