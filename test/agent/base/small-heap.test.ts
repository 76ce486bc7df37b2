/** Garbage does not pile up in a daemon that runs for long. */
import { mock } from 'node:test';
import { getHeapStatistics } from 'node:v8';
import t from 'tap';
import { keepHeapCompact } from '../../../agent/base/small-heap.ts';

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
