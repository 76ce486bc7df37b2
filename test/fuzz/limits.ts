/** Runs one input of a fuzz target within its limits of time and memory. */
import { getHeapStatistics } from 'node:v8';
import type { Target, TargetSpec } from './catalogue.ts';
import { checkAtMost } from './checks.ts';

/** An input has a few KiB. The limit leaves room for garbage that is not collected yet. */
const GROWTH_MAX_BYTES = 96 << 20;

/** The limit applies to CPU time, so a busy machine causes no fault. */
export function withLimits(target: Target, { cpuMaxMs }: TargetSpec): Target['run'] {
  return (input) => {
    const startMs = cpuMs();
    const startBytes = usedBytes();
    const check = (): void => {
      checkAtMost('the CPU time of one input in ms', cpuMs() - startMs, cpuMaxMs);
      checkAtMost('the memory of one input in bytes', usedBytes() - startBytes, GROWTH_MAX_BYTES);
    };

    const running = target.run(input);
    return running === undefined ? check() : running.then(check);
  };
}

function cpuMs(): number {
  const { user, system } = process.cpuUsage();
  return Math.round((user + system) / 1_000);
}

/** The heap, and the buffers outside it. */
function usedBytes(): number {
  const statistics = getHeapStatistics();
  return statistics.used_heap_size + statistics.external_memory;
}
