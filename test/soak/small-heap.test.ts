/** Garbage does not pile up in a daemon that runs for long. */
import { once } from 'node:events';
import { mock } from 'node:test';
import { getHeapStatistics } from 'node:v8';
import { Worker } from 'node:worker_threads';
import t from 'tap';
import { keepHeapCompact, keepHeapSmall } from '../../agent/base/small-heap.ts';
import { until } from '../../agent/demo/process.ts';
import { releaseMemory } from '../../agent/io/release-memory.ts';

const MIB = 1 << 20;

function usedMib(): number {
  return getHeapStatistics().used_heap_size / MIB;
}

/** As in a daemon, malloc first gives back what the collector has freed: by chance that is up to 40 MiB. */
function residentMib(): number {
  releaseMemory();
  return process.memoryUsage.rss() / MIB;
}

/** Has its new objects collected thousands of times a round, and reports by how many bytes the process grew in each. */
const BUSY_THREAD = `
  const rounds = Array.from({ length: 7 }, () => {
    const before = process.memoryUsage.rss();
    for (let i = 0; i < 600_000; i++) globalThis.garbage = new Array(1_000);
    return process.memoryUsage.rss() - before;
  });
  require('node:worker_threads').parentPort.postMessage(rounds);
`;

// First: memory that other tests have freed would hide a leak.
void t.test('a thread that never returns to its event loop does not grow', async (test) => {
  keepHeapSmall();
  const worker = new Worker(BUSY_THREAD, { eval: true, resourceLimits: { maxYoungGenerationSizeMb: 1 } });
  const [rounds] = (await once(worker, 'message')) as [number[]];
  test.ok(rounds.filter((bytes) => bytes > MIB / 8).length <= 3, rounds.join(' '));
});

void t.test('the heap is compacted once it has grown', (test) => {
  mock.timers.enable({ apis: ['setInterval'] });
  const stop = keepHeapCompact();
  const before = usedMib();
  // Large enough to be old from the first.
  let kept: unknown[] = Array.from({ length: 40 }, () => Array.from({ length: MIB / 16 }, Math.random));
  test.ok(usedMib() > before + 15, `${kept.length} parts`);
  kept = [];
  mock.timers.tick(60_000);
  test.ok(usedMib() < before + 8, `${usedMib().toFixed(1)} MiB`);
  stop();
  mock.timers.reset();
  test.end();
});

void t.test('the pages that compacting has emptied go back to the system', async (test) => {
  const kept = Array.from({ length: 2_000_000 }, (_, i) => ({ i }));
  const before = residentMib();
  keepHeapCompact()();
  const grownMib = (): number => residentMib() - before;
  // Node.js 20 has other threads unmap them.
  await test.resolves(until('the process is as small as before', 5_000, () => grownMib() < 20));
  test.comment(`${grownMib().toFixed(0)} MiB more with ${kept.length} objects`);
});
