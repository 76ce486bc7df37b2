/**
 * Returns the memory of closed connections to the kernel. V8 collects old objects only while the heap grows,
 * so an idle proxy thread would keep about 10 kB for each connection of its busiest moment.
 */
import { getHeapStatistics, setFlagsFromString } from 'node:v8';
import { runInNewContext } from 'node:vm';
import { trimMalloc } from '../../../platform/io/libc.ts';

const CHECK_MS = 60_000;
/** A collection pauses the thread, so it waits for a minute in which the thread has worked less than this. */
const IDLE_UTILIZATION = 0.02;
/** Less garbage is not worth a collection. */
const GARBAGE_BYTES = 2 << 20;
const CONNECTION_BYTES = 10_000;

export interface ThreadState {
  readonly heapBytes: number;
  readonly connections: number;
}

/** `kept` is the state after the last collection. Connections that were open then may have closed since. */
export function isWorthCollecting(kept: ThreadState, now: ThreadState): boolean {
  const closed = kept.connections - now.connections;
  return now.heapBytes - kept.heapBytes + closed * CONNECTION_BYTES >= GARBAGE_BYTES;
}

export function collectWhenIdle(connections: () => number): void {
  const state = (): ThreadState => ({
    heapBytes: getHeapStatistics().used_heap_size,
    connections: connections(),
  });
  let kept = state();
  let lastCheck = performance.eventLoopUtilization();

  setInterval(() => {
    const isIdle = performance.eventLoopUtilization(lastCheck).utilization < IDLE_UTILIZATION;
    if (isIdle && isWorthCollecting(kept, state())) {
      collect();
      kept = state();
    }
    lastCheck = performance.eventLoopUtilization();
  }, CHECK_MS).unref();
}

/** With this flavour, V8 also gives up its pool of free pages. */
const THOROUGH = { type: 'major', execution: 'sync', flavor: 'last-resort' } as const;

type Collection = (options: typeof THOROUGH) => void;
let fullCollection: Collection | undefined;

function collect(): void {
  if (fullCollection === undefined) {
    // Only a context that is created after this flag has the function.
    setFlagsFromString('--expose-gc');
    fullCollection = runInNewContext('gc') as Collection;
  }
  // The second collection compacts the pages that the first one has thinned out.
  fullCollection(THOROUGH);
  fullCollection(THOROUGH);
  trimMalloc();
}
