/** Derives the number of threads that forward frames from the settings `workers` and `io`. */
import type { RunConfig } from './run-config.ts';

/** The packet thread makes every decision alone, so it could not keep more assistants busy. */
export const THREADS_MAX = 4;

/** Counts the packet thread and its assistants. */
export function threadCount({ workers, io }: Pick<RunConfig, 'workers' | 'io'>): number {
  return io === 'dgram' ? 1 : Math.min(workers, THREADS_MAX);
}
