/** The host's side of the transfer of a project's files. */
import { randomUUID } from 'node:crypto';
import { existsSync } from 'node:fs';
import { lstat, readdir, rename, writeFile } from 'node:fs/promises';
import { dirname, join } from 'node:path';
import type { Readable } from 'node:stream';
import { z } from 'zod';
import { OverlaydError } from '../../../../platform/base/errors.ts';
import { reasonOf } from '../../../../platform/base/reason.ts';
import { printable } from '../../../../platform/cli/output.ts';
import { makeDirectory } from '../../../../platform/store/disk.ts';
import { copyPath, readPlaces, readRecords, storeOf } from '../../../compose/mounts/store.ts';
import { digestOf, isAbsentPath, readEntry, walk } from '../../../compose/mounts/tree.ts';
import type { Found } from '../../../compose/mounts/tree.ts';
import type { HostOperation } from '../../remote/interface.ts';
import { MESSAGES, operationOf } from '../messages.ts';
import type { AnswerOf, RequestOf, Verb } from '../messages.ts';
import { installTree, receive, removeTree } from './install.ts';
import { assess, deliver, holdsData } from './shared-source.ts';

/** Tells a complete copy from the empty directory that Docker creates for a missing source. */
const COMPLETE = 'complete';

type Handlers = {
  [V in Verb]: (store: string, request: RequestOf<V>, body: Readable) => Promise<AnswerOf<V>>;
};

const HANDLERS: Handlers = {
  async survey(store, { project, paths }) {
    const places = await readPlaces(project);
    const absent: string[] = [];
    const gone: string[] = [];
    for (const path of new Set([...paths, ...places.map((place) => place.path)])) {
      if (await isAbsentPath(path)) absent.push(path);
      if (await isAbsentPath(dirname(path))) gone.push(path);
    }
    const copies = (await copyNames(store)).filter((name) =>
      existsSync(join(store, 'copies', name, COMPLETE)),
    );
    return { store, uid: process.getuid?.() ?? 0, places, copies, absent, gone };
  },

  compare: (_store, request) => lastChangeIfEqual(request).catch(() => null),

  assess: (store, { source }) => assess(store, source),

  async receive(store, { id, files }, body) {
    await receive(join(store, 'incoming', id), files, body);
    return null;
  },

  async copy(store, { id, tree }) {
    const path = copyPath(store, id);
    await removeCopy(store, id);
    makeDirectory(dirname(path));
    await installTree(join(store, 'incoming', id), tree, path);
    await writeFile(join(dirname(path), COMPLETE), '');
    return null;
  },

  async deliver(store, { source }) {
    await deliver(store, source);
    return null;
  },

  async prune(store, { kept }) {
    for (const name of await copyNames(store)) if (!kept.includes(name)) await removeCopy(store, name);
    await removeTree(join(store, 'incoming'));
    return null;
  },

  async hasData(store, { service, keys }) {
    const records = await readRecords(store);
    for (const record of records.filter(
      ({ key, writers }) => keys.includes(key) && writers.includes(service),
    ))
      if (await holdsData(record)) return true;
    return false;
  },
};

export const FILE_OPERATIONS: Readonly<Record<string, HostOperation>> = Object.fromEntries(
  (Object.keys(MESSAGES) as Verb[]).map((verb): [string, HostOperation] => [
    operationOf(verb),
    (request, body) => handle(verb, request, body),
  ]),
);

async function handle<V extends Verb>(verb: V, unchecked: unknown, body: Readable): Promise<AnswerOf<V>> {
  const parsed = MESSAGES[verb].request.safeParse(unchecked);
  if (!parsed.success) {
    const problem = z.prettifyError(parsed.error).replaceAll(/\s+/g, ' ');
    throw new OverlaydError('OVL_DEPLOY_FILES', printable(`the request about files is invalid: ${problem}`), {
      hint: 'Install the same version of overlayd on the deploying machine and on the host.',
    });
  }

  const store = storeOf(parsed.data.project);
  try {
    return await HANDLERS[verb](store, parsed.data as RequestOf<V>, body);
  } catch (cause) {
    const { syscall, path = store } = cause as NodeJS.ErrnoException;
    if (syscall === undefined) throw cause;
    throw new OverlaydError('OVL_DEPLOY_FILES', printable(`cannot write ${path}: ${reasonOf(cause)}`), {
      hint: 'Check that the disk has free space and that the user who logs in may write there, and run this command again.',
      cause,
    });
  }
}

async function copyNames(store: string): Promise<string[]> {
  const directory = join(store, 'copies');
  return existsSync(directory) ? await readdir(directory) : [];
}

/** A directory that Docker has created belongs to root, so another user can only move it aside. */
async function removeCopy(store: string, name: string): Promise<void> {
  const [path, unused] = [join(store, 'copies', name), join(store, 'copies', randomUUID())];
  if (!existsSync(path)) return;
  await rename(path, unused);
  await removeTree(unused).catch(() => undefined);
}

/** The time of the inode's change also shows a file that was replaced by an older one. */
async function lastChangeIfEqual({ path, digest, count }: RequestOf<'compare'>): Promise<number | null> {
  const entries: Found[] = [];
  for await (const found of walk(path)) if (entries.push(found) > count) return null;
  if (digestOf(await Array.fromAsync(entries, (found) => readEntry(path, found))) !== digest) return null;
  const { ctimeMs } = await lstat(path);
  return Math.floor(entries.reduce((latest, { stats }) => Math.max(latest, stats.ctimeMs), ctimeMs));
}
