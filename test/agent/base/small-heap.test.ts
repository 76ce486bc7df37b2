/** Garbage does not pile up in a daemon that runs for long. */
import { mock } from 'node:test';
import { getHeapStatistics } from 'node:v8';
import t from 'tap';
import { keepHeapCompact } from '../../../agent/base/small-heap.ts';
import { until } from '../../../agent/demo/process.ts';

const MIB = 1 << 20;

function usedMib(): number {
  return getHeapStatistics().used_heap_size / MIB;
}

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
  const before = process.memoryUsage.rss() / MIB;
  keepHeapCompact()();
  const grownMib = (): number => process.memoryUsage.rss() / MIB - before;
  // Node.js 20 has other threads unmap them.
  await test.resolves(until('the process is as small as before', 5_000, () => grownMib() < 20));
  test.comment(`${grownMib().toFixed(0)} MiB more with ${kept.length} objects`);
});
