/** Keeps V8's heaps small. */
import { getHeapStatistics, setFlagsFromString } from 'node:v8';
import { runInNewContext } from 'node:vm';
import { everySeconds } from './beat.ts';

/**
 * For new objects: it would grow while modules are loaded, from 1 MiB to 16 MiB and more, and not shrink for long. Hardly
 * anything that is made there lives on.
 */
const NO_GROWTH = '--semi-space-growth-factor=1';
/**
 * From Node.js 22 on, V8 queues a task before each collection of new objects. The packet loop never returns to the event loop that
 * would take them, so under load they would pile up without end.
 */
const NO_TASKS = '--no-minor-gc-task';

/** To be called before modules are loaded. */
export function keepHeapSmall(): void {
  setFlagsFromString(NO_TASKS);
  const keep = (): void => setFlagsFromString(NO_GROWTH);
  keep();
  // V8 resets it when it makes the heap of a thread.
  process.on('worker', (worker) => worker.once('online', keep));
}

/** Garbage on the heap that is let be; V8 would let it become several times as much. */
const GARBAGE_BYTES = 3 << 20;
const GARBAGE_SHARE = 1 / 16;
const LOOK_SECONDS = 60;
/**
 * From Node.js 22 on, V8 keeps the pages that a collection has emptied, 20 MiB after a compacting one, unless it is of this kind.
 * Node.js 20 would collect new objects only.
 */
const LAST_RESORT = { type: 'major', execution: 'sync', flavor: 'last-resort' };
const KEEPS_EMPTY_PAGES = parseInt(process.versions.node) >= 22;

/**
 * Closes the gaps between the objects of this thread, which V8 hardly does by itself, and from then on has garbage collected whenever the
 * heap has grown, until the returned function is called. Takes a tenth of a second of CPU time, then about half.
 */
export function keepHeapCompact(): () => void {
  setFlagsFromString('--compact-on-every-full-gc');
  let limit = collected();
  // It copies what is in use, and needs room for that.
  setFlagsFromString('--no-compact-on-every-full-gc');
  return everySeconds(LOOK_SECONDS, () => {
    if (getHeapStatistics().used_heap_size > limit) limit = collected();
  });
}

/** Collects garbage. Returns the size at which it is worth the time again. */
function collected(): number {
  setFlagsFromString('--expose-gc');
  const gc = runInNewContext('gc') as (options?: typeof LAST_RESORT) => void;
  if (KEEPS_EMPTY_PAGES) gc(LAST_RESORT);
  else gc();
  setFlagsFromString('--no-expose-gc');
  const { used_heap_size: used } = getHeapStatistics();
  return used + Math.max(GARBAGE_BYTES, used * GARBAGE_SHARE);
}
