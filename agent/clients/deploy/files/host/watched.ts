/**
 * Notices edits of a writable source that containers mount from the project's own directory.
 *
 * The file system does not show whether the user or a container has written a file. So the first deployment
 * chooses the files that look like the user's, and only their changes count from then on.
 */
import { readFile } from 'node:fs/promises';
import { join } from 'node:path';
import { readEntry, signatureOf, statsAt, walk } from '../../../compose/mounts/tree.ts';
import type { Entry, Found } from '../../../compose/mounts/tree.ts';

const ENTRIES_MAX = 2_000;
const FILE_MAX_BYTES = 1024 * 1024;

/** The text files of the project's owner. Those in a directory must be older than the running containers. */
export async function chooseWatched(root: string, ownerUid: number, startedMs = Infinity): Promise<Entry[]> {
  const isUsers = async ({ path, stats }: Found): Promise<boolean> =>
    stats.isFile() &&
    stats.size > 0 &&
    stats.size <= FILE_MAX_BYTES &&
    !join(root, path).endsWith('.log') &&
    (path === '.' || (stats.uid === ownerUid && stats.mtimeMs <= startedMs)) &&
    !(await readFile(join(root, path))).includes(0);

  const watched: Entry[] = [];
  let count = 0;
  try {
    for await (const found of walk(root)) {
      if (++count > ENTRIES_MAX) return [];
      if (await isUsers(found)) watched.push(await readEntry(root, found));
    }
    return watched;
  } catch {
    // Only a container makes files that the user cannot read, or that vanish.
    return [];
  }
}

/** The signature is empty for a file that is missing or unreadable. */
export async function currentSignature(root: string, path: string): Promise<string> {
  try {
    return signatureOf(await readEntry(root, { path, stats: statsAt(root, path) }));
  } catch {
    return '';
  }
}
