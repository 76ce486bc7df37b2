/**
 * The directory in which a host keeps the files of a deployed project. It belongs to the user who deploys.
 *
 *   copies/NAME/content   a read-only source; NAME depends on the content
 *   data/LEVELS/PATH      a writable source; LEVELS is the number of "../" at the start of its key
 *   sources/ID.json       the record of a writable source
 *   incoming/ID/          files that have arrived, and are not yet in their place
 *
 * XDG_DATA_HOME is ignored, because a shell and a command through SSH often differ in their variables.
 */
import { execFile } from 'node:child_process';
import { hash } from 'node:crypto';
import { statSync } from 'node:fs';
import { readFile, readdir, rm } from 'node:fs/promises';
import { homedir } from 'node:os';
import { join } from 'node:path';
import { promisify } from 'node:util';
import { z } from 'zod';
import { OverlaydError } from '../../../platform/base/errors.ts';
import { reasonOf } from '../../../platform/base/reason.ts';
import { makeDirectory, replaceFileDurably } from '../../../platform/store/disk.ts';
import { digestOf, isMissing } from './tree.ts';
import type { Tree } from './tree.ts';

const PROJECTS = '.local/share/overlayd/projects';
const NAME_LENGTH = 24;
const OTHERS_MAY_READ = 0o004;

/** Where a host has a source that containers may write to. */
export const placeSchema = z.object({
  key: z.string(),
  path: z.string(),
  /** The services that have had the right to write there. */
  writers: z.array(z.string()),
});
export type Place = z.infer<typeof placeSchema>;

const recordSchema = placeSchema.extend({
  /**
   * For each delivered path, the signatures that it may have without a container's doing. There are several
   * while a change is incomplete, and an empty one stands for a missing path.
   */
  delivered: z.array(z.tuple([z.string(), z.array(z.string())])).optional(),
  /** For a source that containers mount from the project's own directory, the files that the user edits. */
  watched: z.array(z.tuple([z.string(), z.string()])).optional(),
  /** A container that has started before this time has seen older files. */
  changedMs: z.number().default(0),
  /** After a conflict, the user has chosen the host's version. */
  isKept: z.boolean().default(false),
});
export type SourceRecord = z.infer<typeof recordSchema>;

export function storeOf(project: string, home = homedir()): string {
  return join(home, PROJECTS, project);
}

/** Whether a path is in the store of any user. */
export function isInStore(path: string): boolean {
  return path.includes(`/${PROJECTS}/`);
}

export function copyPath(store: string, name: string): string {
  return join(store, 'copies', name, 'content');
}

/** The name of the copy that has this path, in the store of any user. */
export function copyNameIn(path: string): string | undefined {
  return isInStore(path) ? /\/projects\/[^/]+\/copies\/([\da-f]+)(?:\/|$)/.exec(path)?.[1] : undefined;
}

/** Only a private file's owner counts, and only if it is not the owner of the project's directory. */
export function copyNameOf(directory: string, key: string, tree: Tree): string {
  const own = statSync(directory);
  const owners = tree
    .filter(({ mode, uid, gid }) => (mode & OTHERS_MAY_READ) === 0 && (uid !== own.uid || gid !== own.gid))
    .map(({ path, uid, gid }) => [path, uid, gid]);
  return shortName([key, digestOf(tree), owners]);
}

/** Sources that contain each other do so in the store too. */
export function dataPath(store: string, key: string): string {
  const parts = key.split('/');
  const below = parts.filter((part) => part !== '..');
  return join(store, 'data', String(parts.length - below.length), ...below);
}

export function idOf({ key, path }: Pick<Place, 'key' | 'path'>): string {
  return shortName([key, path]);
}

function shortName(value: unknown): string {
  return hash('sha256', JSON.stringify(value)).slice(0, NAME_LENGTH);
}

/** Throws OverlaydError. */
export async function readRecords(store: string): Promise<SourceRecord[]> {
  let path = join(store, 'sources');
  try {
    const records: SourceRecord[] = [];
    for (const name of (await readdir(path)).filter((each) => each.endsWith('.json')).sort()) {
      path = join(store, 'sources', name);
      records.push(recordSchema.parse(JSON.parse(await readFile(path, 'utf8'))));
    }
    return records;
  } catch (cause) {
    if (isMissing(cause) && !path.endsWith('.json')) return [];
    const reason =
      cause instanceof z.ZodError || cause instanceof SyntaxError ? 'it is damaged' : reasonOf(cause);
    throw new OverlaydError('OVL_DEPLOY_FILES', `cannot read ${path}: ${reason}`, {
      hint: "It says where the project's data is. Restore it, or remove it while the project's containers exist.",
      cause,
    });
  }
}

export function writeRecord(store: string, record: SourceRecord): void {
  makeDirectory(join(store, 'sources'));
  replaceFileDurably(recordPath(store, record), JSON.stringify(record));
}

export function removeRecord(store: string, record: SourceRecord): Promise<void> {
  return rm(recordPath(store, record));
}

function recordPath(store: string, record: SourceRecord): string {
  return join(store, 'sources', `${idOf(record)}.json`);
}

/** Under sudo, the caller may have deployed the project through SSH. Throws OverlaydError. */
export async function readPlaces(project: string): Promise<Place[]> {
  const stores = new Set([storeOf(project), storeOf(project, await sudoCallersHome())]);
  const records = await Promise.all(Array.from(stores, readRecords));
  return records.flat().map(({ key, path, writers }) => ({ key, path, writers }));
}

async function sudoCallersHome(): Promise<string | undefined> {
  const uid = process.env['SUDO_UID'];
  if (uid === undefined || process.getuid?.() !== 0) return undefined;
  const entry = await promisify(execFile)('getent', ['passwd', '--', uid]).catch(() => undefined);
  return entry?.stdout.split(':')[5];
}
