/**
 * The one queue of a test run. The longest jobs start first, so that none runs alone at the end. Many jobs
 * mostly wait, so the number that run at a time follows from their recorded use of the CPU.
 *
 * A record from a busy machine makes a job seem to wait, and too many such jobs would starve each other until
 * they time out. So with more jobs than cores, another one starts only if the cores really have idle time.
 */
import { durationOf } from './durations.ts';
import type { Durations } from './durations.ts';
import { runsAlone } from './suites.ts';
import type { Job } from './suites.ts';

/** Slightly more than one, because jobs compute in bursts. */
const LOAD_PER_CORE = 1.25;
/** This bounds the load when several waiting jobs begin to compute at once. */
const SLOTS_PER_CORE = 2.5;

interface QueueOptions {
  readonly durations: Durations;
  readonly cores: number;
  readonly signal: AbortSignal;
  /** Watches the cores for a moment, which ends early when a job ends. */
  readonly hasIdleTime: (jobEnded: Promise<unknown>) => Promise<boolean>;
}

/** A job that runs alone comes last, where it waits only for the shortest ones. */
export function longestFirst(jobs: readonly Job[], durations: Durations): Job[] {
  const rank = (job: Job): number => (runsAlone(job) ? 0 : durationOf(job, durations)[1]);
  return jobs.toSorted((a, b) => rank(b) - rank(a));
}

/**
 * Runs the jobs in order, and starts the next one while the cores have room. Variants of one file take turns,
 * because a file may use fixed ports of the loopback. No further job starts once `signal` is aborted.
 */
export async function runQueue(
  jobs: readonly Job[],
  { durations, cores, signal, hasIdleTime }: QueueOptions,
  run: (job: Job) => Promise<void>,
): Promise<void> {
  const waiting = new Set(jobs);
  /** The running job of each file, and the share of one core that it takes. */
  const running = new Map<string, { readonly ended: Promise<unknown>; readonly share: number }>();
  const ends = (): Promise<unknown>[] => [...running.values()].map(({ ended }) => ended);
  const isFull = (): boolean =>
    running.size >= cores * SLOTS_PER_CORE ||
    [...running.values()].reduce((sum, { share }) => sum + share, 0) >= cores * LOAD_PER_CORE;
  const mayStart = (job: Job): boolean => (runsAlone(job) ? running.size === 0 : !running.has(job.file));
  while (waiting.size > 0 && !signal.aborted) {
    const job = isFull() ? undefined : [...waiting].find(mayStart);
    if (job === undefined) {
      await Promise.race(ends());
      continue;
    }
    if (running.size > cores && (!(await hasIdleTime(Promise.race(ends()))) || signal.aborted)) continue;
    waiting.delete(job);
    const [cpuSeconds, seconds] = durationOf(job, durations);
    const ended = run(job).then(() => running.delete(job.file));
    running.set(job.file, { ended, share: runsAlone(job) ? Infinity : cpuSeconds / seconds });
  }
  await Promise.all(ends());
}
