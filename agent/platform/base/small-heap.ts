/** Sets the V8 flags that keep the young generation of each thread from growing. */
import { setFlagsFromString } from 'node:v8';

/**
 * The young generation would grow from 1 MiB to 16 MiB and more while modules load, and would not shrink for a long time. Few
 * of its objects survive, so the extra room is of no use.
 */
const NO_GROWTH = '--semi-space-growth-factor=1';
/**
 * From Node.js 22 on, V8 queues a task before each minor collection. The packet loop never returns to the event loop that would
 * run these tasks, so under load they would pile up without limit.
 */
const NO_TASKS = '--no-minor-gc-task';

/** Call before modules are loaded. */
export function keepHeapSmall(): void {
  setFlagsFromString(NO_TASKS);
  const keep = (): void => setFlagsFromString(NO_GROWTH);
  keep();
  // V8 resets this flag when it creates the heap of a thread.
  process.on('worker', (worker) => worker.once('online', keep));
}
