/**
 * Decides how the changes of a writable source reach the host's copy, which containers change too.
 *
 * Three states are compared: the project's, the host's, and what was last delivered. Only the paths that have
 * changed in the project are read on the host. A path that this user cannot read counts as a container's.
 */
import { hash } from 'node:crypto';
import { readdir } from 'node:fs/promises';
import { basename, dirname, join } from 'node:path';
import { isWithin } from '../../../compose/host-ties/shared-files.ts';
import { isMissing, readEntry, signatureOf, statsAt } from '../../../compose/mounts/tree.ts';
import type { Entry, Tree } from '../../../compose/mounts/tree.ts';

/** The signatures that each path may have, as in the source's record. */
type Delivered = ReadonlyMap<string, readonly string[]>;

const ABSENT = '';
const EMPTY_DIGEST = hash('sha256', '');
/** Such files keep an empty directory for data in version control. */
const PLACEHOLDER = /^(?:\.git\w+|\.keep|readme(?:\.\w+)?)$/i;

export interface Merge {
  /** The paths that have changed in the project. */
  readonly changed: string[];
  readonly conflicts: string[];
  /** The host's entries that go away, before `writes` appear. */
  readonly removals: Entry[];
  readonly writes: Entry[];
  /** The entries of which only the mode changes. */
  readonly modes: Entry[];
  /** The host's entries that already have the new content. */
  readonly equal: Entry[];
}

/** `delivered` is undefined if `root` was there before the first deployment. */
export async function planMerge(root: string, tree: Tree, delivered: Delivered | undefined): Promise<Merge> {
  const merge: Merge = { changed: [], conflicts: [], removals: [], writes: [], modes: [], equal: [] };
  if (delivered === undefined && !tree.some(isSubstantial)) return merge;

  const base: Delivered = delivered ?? new Map();
  const wanted = new Map(tree.map((entry) => [entry.path, entry]));
  const host = new HostEntries(root);
  const added = new Set<string>();
  const add = async (entry: Entry): Promise<void> => {
    // A container may have removed a directory that has not changed in the project.
    const parent = dirname(entry.path);
    if (!added.has(parent) && (await host.at(parent)) === undefined) await add(wanted.get(parent)!);
    added.add(entry.path);
    merge.writes.push(entry);
  };

  for (const path of new Set([...wanted.keys(), ...base.keys()])) {
    const entry = wanted.get(path);
    const known = base.get(path) ?? [ABSENT];
    if (known.every((signature) => signature === (entry ? signatureOf(entry) : ABSENT))) continue;
    merge.changed.push(path);

    const found = entry && added.has(dirname(path)) ? undefined : await host.at(path);
    if (found === undefined || (found === 'blocked' && entry === undefined)) {
      if (entry !== undefined) await add(entry);
    } else if (typeof found === 'string') {
      merge.conflicts.push(path);
    } else if (entry !== undefined && hasContent(found, [signatureOf(entry)])) {
      merge.equal.push(found);
      if (found.mode !== entry.mode && base.has(path)) merge.modes.push(entry);
    } else if (!hasContent(found, known) || (entry !== undefined && (await hasForeign(root, found, base)))) {
      merge.conflicts.push(path);
    } else {
      const isReplacedInOneStep = entry !== undefined && ![entry.kind, found.kind].includes('directory');
      if (!isReplacedInOneStep) merge.removals.push(found);
      if (entry !== undefined) await add(entry);
    }
  }

  merge.removals.sort((a, b) => b.path.length - a.path.length);
  if (merge.conflicts.length === 0)
    merge.conflicts.push(...(await mixedDirectories(root, merge, tree, base)));
  return merge;
}

/** The record's list while `changes` are incomplete. A path without an entry is being removed. */
export function withChanges(
  delivered: Delivered,
  changes: ReadonlyMap<string, Entry | undefined>,
): Delivered {
  const result = new Map(delivered);
  for (const [path, entry] of changes)
    result.set(path, [
      ...new Set([...(delivered.get(path) ?? [ABSENT]), entry ? signatureOf(entry) : ABSENT]),
    ]);
  return result;
}

/** Modes are not compared, because containers often adjust them when they start. */
export function hasContent(entry: Entry, signatures: readonly string[]): boolean {
  const withoutMode = (signature: string): string => signature.replace(/^\d+/, '');
  return signatures.map(withoutMode).includes(withoutMode(signatureOf(entry)));
}

export function isSubstantial({ kind, content, path }: Entry): boolean {
  return kind === 'file' && content !== EMPTY_DIGEST && !PLACEHOLDER.test(basename(path));
}

/** Whether a directory contains anything that was not delivered. */
async function hasForeign(root: string, { kind, path }: Entry, base: Delivered): Promise<boolean> {
  if (kind !== 'directory') return false;
  const names = await readdir(join(root, path), { recursive: true }).catch(() => undefined);
  return names?.some((name) => !base.has(join(path, name))) ?? true;
}

/**
 * The directories that would get their first file from the project, although containers keep files there.
 * The new files are then most likely the data of a run on the deploying machine.
 */
async function mixedDirectories(root: string, merge: Merge, tree: Tree, base: Delivered): Promise<string[]> {
  const written = new Set(merge.writes.map(({ path }) => path));
  const isNew = ({ path }: Entry): boolean => written.has(path) && !base.has(path);
  const existingAbove = (path: string): string =>
    path !== '.' && written.has(path) ? existingAbove(dirname(path)) : path;
  const files = tree.filter(isSubstantial);
  const common = [...files.filter((file) => !isNew(file)), ...merge.removals.filter(isSubstantial)];
  const own = new Set([...base.keys(), ...tree.map(({ path }) => path)]);

  const mixed: string[] = [];
  for (const directory of new Set(files.filter(isNew).map(({ path }) => existingAbove(path)))) {
    if (common.some(({ path }) => directory === '.' || isWithin(path, directory))) continue;
    const names = await readdir(join(root, directory)).catch(() => undefined);
    if (names?.some((name) => !own.has(join(directory, name))) ?? true) mixed.push(directory);
  }
  return mixed;
}

/** `blocked` is a path below a file or a link. */
type HostEntry = Entry | 'blocked' | 'unreadable' | undefined;

/** Reads single paths, and never follows a link that a container has put in place of a directory. */
class HostEntries {
  readonly #root: string;
  readonly #entries = new Map<string, Promise<HostEntry>>();

  constructor(root: string) {
    this.#root = root;
  }

  at(path: string): Promise<HostEntry> {
    return this.#entries.getOrInsertComputed(path, () => this.#read(path));
  }

  async #read(path: string): Promise<HostEntry> {
    if (path !== '.') {
      const parent = await this.at(dirname(path));
      if (typeof parent !== 'object') return parent;
      if (parent.kind !== 'directory') return 'blocked';
    }
    try {
      return await readEntry(this.#root, { path, stats: statsAt(this.#root, path) });
    } catch (error) {
      return isMissing(error) ? undefined : 'unreadable';
    }
  }
}
