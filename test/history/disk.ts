/**
 * The disk of a simulated host. The files of the state directory are real, and stand for the kernel's cache.
 * This file records which of their names and contents would survive a power cut.
 *
 * It grants only what POSIX does. The sync of a file stores its content, and the sync of a directory stores
 * its names. A name whose content was never stored becomes an empty file.
 */
import { existsSync, mkdirSync, readFileSync, readdirSync, rmSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';

/** A file with its stored content, or a directory with its stored names. */
interface Inode {
  stored: Buffer | Map<string, Inode>;
}

const newFile = (): Inode => ({ stored: Buffer.alloc(0) });
const newDirectory = (): Inode => ({ stored: new Map() });

export class Disk {
  /** Called after each rename, link, removal and sync. A daemon can crash at these points. */
  onChange = (): void => {};
  readonly #root: string;
  /** By the present path. A new file gets its entry at its first use. */
  #inodes = new Map<string, Inode>();

  constructor(root: string) {
    this.#root = root;
  }

  noteLink(from: string, to: string): void {
    this.#inodes.set(to, this.#inodes.getOrInsertComputed(from, newFile));
    this.onChange();
  }

  noteRename(from: string, to: string): void {
    this.#inodes.set(to, this.#inodes.get(from) ?? newFile());
    this.noteRemoval(from);
  }

  noteRemoval(path: string): void {
    this.#inodes.delete(path);
    this.onChange();
  }

  noteSync(path: string, isDirectory: boolean): void {
    if (!`${path}/`.startsWith(`${this.#root}/`)) return;

    if (isDirectory) this.#storeNames(path);
    else this.#inodes.getOrInsertComputed(path, newFile).stored = readFileSync(path);
    this.onChange();
  }

  /** Stores everything, as the kernel does from time to time. */
  writeBack(): void {
    this.#inodes = new Map();
    this.#read(this.#root, this.#inodes);
  }

  /** Loses all that is not stored. */
  cutPower(): void {
    rmSync(this.#root, { recursive: true, force: true });
    write(this.#root, this.#inodes.get(this.#root) ?? newDirectory());
    this.writeBack();
  }

  /** Returns a function that undoes all later changes of the files, and all later syncs. */
  snapshot(): () => void {
    const files = this.#read(this.#root, new Map());
    const inodes = new Map(this.#inodes);
    const stored = new Map(Array.from(inodes.values(), (inode) => [inode, inode.stored]));

    return () => {
      rmSync(this.#root, { recursive: true, force: true });
      write(this.#root, files);
      this.#inodes = inodes;
      for (const [inode, content] of stored) inode.stored = content;
    };
  }

  #storeNames(directory: string): void {
    const names = new Map<string, Inode>();
    for (const entry of readdirSync(directory, { withFileTypes: true })) {
      const create = entry.isDirectory() ? newDirectory : newFile;
      names.set(entry.name, this.#inodes.getOrInsertComputed(join(directory, entry.name), create));
    }

    this.#inodes.getOrInsertComputed(directory, newDirectory).stored = names;
  }

  /** Reads a directory as it is now, and enters each of its inodes in `byPath`. */
  #read(directory: string, byPath: Map<string, Inode>): Inode {
    const names = new Map<string, Inode>();
    for (const entry of existsSync(directory) ? readdirSync(directory, { withFileTypes: true }) : []) {
      const path = join(directory, entry.name);
      const inode = entry.isDirectory() ? this.#read(path, byPath) : { stored: readFileSync(path) };
      names.set(entry.name, inode);
      byPath.set(path, inode);
    }

    const inode = { stored: names };
    byPath.set(directory, inode);
    return inode;
  }
}

function write(path: string, { stored }: Inode): void {
  if (!(stored instanceof Map)) return writeFileSync(path, stored, { mode: 0o600 });

  mkdirSync(path, { recursive: true, mode: 0o700 });
  for (const [name, inode] of stored) write(join(path, name), inode);
}
