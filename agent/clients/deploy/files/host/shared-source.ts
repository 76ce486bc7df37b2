/**
 * Assesses and updates a source that containers write to, and keeps its record.
 *
 * The record lists a change before the files change, so that the next run recognises a half-made change as
 * its own. The functions throw OverlaydError, or the errors of the file system.
 */
import { constants, existsSync } from 'node:fs';
import { access, chmod, realpath, rm, rmdir, stat } from 'node:fs/promises';
import { dirname, join, relative } from 'node:path';
import { isDeepStrictEqual } from 'node:util';
import { makeDirectory } from '../../../../platform/store/disk.ts';
import { isWithin } from '../../../compose/host-ties/shared-files.ts';
import { titleOf } from '../../../compose/mounts/binds.ts';
import { idOf, readRecords, removeRecord, writeRecord } from '../../../compose/mounts/store.ts';
import type { SourceRecord } from '../../../compose/mounts/store.ts';
import { isAbsentPath, isMissing, readEntry, signatureOf, walk } from '../../../compose/mounts/tree.ts';
import type { Entry, Tree } from '../../../compose/mounts/tree.ts';
import type { Assessment, SharedSource } from '../messages.ts';
import { blobOf, changedMeanwhile, installEntries, installTree, removeTree } from './install.ts';
import { hasContent, isSubstantial, planMerge, withChanges } from './merge.ts';
import type { Merge } from './merge.ts';
import { chooseWatched, currentSignature } from './watched.ts';

interface Step {
  /** The record after the delivery, except for the time of a change. */
  readonly next: SourceRecord;
  readonly isAbsent?: boolean;
  readonly changed?: readonly string[];
  readonly conflicts?: readonly string[];
  readonly merge?: Merge;
}

export async function assess(store: string, source: SharedSource): Promise<Assessment> {
  const record = (await readRecords(store)).find((each) => idOf(each) === idOf(source));
  const { next, isAbsent = false, changed = [], conflicts = [], merge } = await nextStep(source, record);
  const denied = merge && (await deniedPath(isAbsent ? source.path : await realpath(source.path), merge));
  return {
    isAbsent,
    changed: [...changed],
    needed: merge?.writes.filter(({ kind }) => kind === 'file').map(({ path }) => path) ?? [],
    conflicts: [...conflicts],
    isKept: next.isKept,
    ...(denied !== undefined && { denied }),
    changedMs: next.changedMs,
    isRecorded: isDeepStrictEqual(record, next),
  };
}

/** The host is compared again, because containers have been running since the assessment. */
export async function deliver(store: string, source: SharedSource): Promise<void> {
  const records = await readRecords(store);
  const record = records.find((each) => idOf(each) === idOf(source));
  const { next, isAbsent, changed = [], conflicts = [], merge } = await nextStep(source, record);
  const incoming = join(store, 'incoming', idOf(source));
  const isComplete = merge?.writes.every(
    (each) => each.kind !== 'file' || existsSync(blobOf(incoming, each)),
  );
  if (isComplete === false || (conflicts.length > 0 && !next.isKept))
    throw changedMeanwhile(`the host's copy of ${titleOf(source.key)}`);

  makeDirectory(store);
  if (merge !== undefined && changed.length > 0) {
    const before = { ...next, delivered: isAbsent ? [] : (record?.delivered ?? []) };
    announce(store, source, merge, [before, ...records.filter((each) => each !== record)]);
    if (isAbsent) await installTree(incoming, merge.writes, source.path);
    else await applyMerge(incoming, merge, await realpath(source.path));
  }
  writeRecord(store, changed.length > 0 ? { ...next, changedMs: Date.now() } : next);
  await removeTree(incoming);

  // A service has one path for a source, and has left any earlier one.
  for (const earlier of records.filter((each) => each !== record && each.key === source.key)) {
    const writers = earlier.writers.filter((name) => !source.writers.includes(name));
    if (writers.length > 0) writeRecord(store, { ...earlier, writers });
    else await removeRecord(store, earlier);
  }
}

async function nextStep(source: SharedSource, record: SourceRecord | undefined): Promise<Step> {
  const { key, path, local } = source;
  const writers = [...new Set([...(record?.writers ?? []), ...source.writers])];
  const next = { changedMs: 0, isKept: false, ...record, key, path, writers };
  const isAbsent = await isAbsentPath(path);
  const conflict = (conflicts: readonly string[]): Step => ({
    next: { ...next, isKept: next.isKept || source.isForced },
    conflicts,
  });

  if (local.state !== 'read') {
    if (isAbsent || local.state === 'missing') return { next, isAbsent };
    return local.state === 'in place' ? watchStep(next, local.ownerUid, local.startedMs) : conflict(['.']);
  }

  const delivered = local.tree.map((entry): [string, string[]] => [entry.path, [signatureOf(entry)]]);
  const complete = { ...next, delivered, isKept: false };
  if (isAbsent) return { next: complete, isAbsent, changed: ['.'], merge: creation(local.tree) };

  const merge = await planMerge(path, local.tree, next.delivered && new Map(next.delivered));
  if (merge.conflicts.length > 0) return conflict(merge.conflicts);
  if (next.delivered !== undefined) return { next: complete, changed: merge.changed, merge };

  // The user may have brought the same files to the host after its containers had started.
  const changedMs = Math.max(next.changedMs, lastChangeOf(merge.equal));
  return { next: { ...complete, changedMs }, changed: merge.writes.map((entry) => entry.path), merge };
}

async function watchStep(record: SourceRecord, ownerUid: number, startedMs?: number): Promise<Step> {
  if (record.watched === undefined) {
    const entries = await chooseWatched(record.path, ownerUid, startedMs);
    const watched = entries.map((entry): [string, string] => [entry.path, signatureOf(entry)]);
    return { next: { ...record, watched, changedMs: Math.max(record.changedMs, lastChangeOf(entries)) } };
  }

  const watched: [string, string][] = [];
  const changed: string[] = [];
  for (const [path, earlier] of record.watched) {
    const signature = await currentSignature(record.path, path);
    watched.push([path, signature]);
    if (signature !== earlier) changed.push(path);
  }
  return { next: { ...record, watched }, changed };
}

/** A time in the future comes from another machine's clock. */
function lastChangeOf(entries: Tree): number {
  return entries
    .filter(({ kind, modifiedMs }) => kind === 'file' && modifiedMs <= Date.now())
    .reduce((latest, { modifiedMs }) => Math.max(latest, Math.floor(modifiedMs)), 0);
}

function creation(tree: Tree): Merge {
  const changed = tree.map(({ path }) => path);
  return { changed, conflicts: [], removals: [], writes: [...tree], modes: [], equal: [] };
}

/** Lists the changes in the record of each source that contains them. */
function announce(store: string, source: SharedSource, merge: Merge, records: readonly SourceRecord[]): void {
  const entries = new Map([...merge.equal, ...merge.modes, ...merge.writes].map((each) => [each.path, each]));
  for (const record of records) {
    const changes = merge.changed
      .map((path) => [join(source.path, path), entries.get(path)] as const)
      .filter(([path]) => isWithin(path, record.path))
      .map(([path, entry]) => [relative(record.path, path) || '.', entry] as const);
    if (record.delivered === undefined || changes.length === 0) continue;
    const delivered = withChanges(new Map(record.delivered), new Map(changes));
    writeRecord(store, { ...record, delivered: Array.from(delivered, ([path, all]) => [path, [...all]]) });
  }
}

async function applyMerge(incoming: string, { removals, writes, modes }: Merge, root: string): Promise<void> {
  for (const { kind, path } of removals) {
    if (kind !== 'directory') await rm(join(root, path), { force: true });
    // A directory stays as long as it has files of a container.
    else await rmdir(join(root, path)).catch(() => undefined);
  }
  await installEntries(incoming, writes, root);
  for (const { path, mode } of modes) await chmod(join(root, path), mode);
}

async function deniedPath(root: string, { removals, writes, modes }: Merge): Promise<string | undefined> {
  const written = new Set(writes.map(({ path }) => path));
  const outermost = [...removals, ...writes].filter(
    ({ path }) => path === '.' || !written.has(dirname(path)),
  );
  for (let directory of new Set(outermost.map(({ path }) => dirname(join(root, path))))) {
    while (await isAbsentPath(directory)) directory = dirname(directory);
    const isDenied = await access(directory, constants.W_OK | constants.X_OK).then(() => false, Boolean);
    if (isDenied) return directory;
  }

  const uid = process.getuid?.();
  for (const { path } of modes)
    if (uid !== 0 && (await stat(join(root, path))).uid !== uid) return join(root, path);
  return undefined;
}

/** Whether the source has anything that did not come from the project. */
export async function holdsData({ path: root, delivered, watched }: SourceRecord): Promise<boolean> {
  const known = new Map<string, readonly string[]>([
    ...(delivered ?? []),
    ...(watched ?? []).map(([path, one]) => [path, [one]] as const),
  ]);
  const isForeign = (entry: Entry): boolean =>
    isSubstantial(entry) && !hasContent(entry, known.get(entry.path) ?? []);
  try {
    for await (const found of walk(root)) if (isForeign(await readEntry(root, found))) return true;
    return false;
  } catch (error) {
    return !(isMissing(error) && (await isAbsentPath(root)));
  }
}
