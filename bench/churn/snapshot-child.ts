/**
 * A daemon preloads this module. SIGUSR2 collects the garbage of its main thread, and writes a heap snapshot
 * to the file that BENCH_SNAPSHOT names.
 */
import { renameSync } from 'node:fs';
import { writeHeapSnapshot } from 'node:v8';
import { isMainThread } from 'node:worker_threads';

const file = process.env['BENCH_SNAPSHOT'];
if (isMainThread && file !== undefined) {
  delete process.env['NODE_OPTIONS'];
  process.on('SIGUSR2', () => renameSync(writeHeapSnapshot(`${file}.part`), file));
}
