/**
 * The recorded cost of each job, which orders and paces the queue, and the budget for the sum. `--record`
 * updates the records.
 */
import { readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { jobName } from './suites.ts';
import type { Job } from './suites.ts';

/** The CPU time of all the job's processes, and the time from its start to its end. */
export type Duration = readonly [cpuSeconds: number, seconds: number];
/** The key is the job's name. */
export type Durations = Readonly<Record<string, Duration>>;

/**
 * The gate must end within 50 minutes on two cores, of which installing and the checks take up to 4. In the
 * other 46, the queue keeps the cores at least 90 % busy, and its five slots, which limit the jobs that only
 * wait, at least 92 %.
 */
export const BUDGET: Duration = [46 * 60 * 2 * 0.9, 46 * 60 * 5 * 0.92];

/** `npm test` must end within five minutes on two cores, of which compiling takes up to one. */
export const QUICK_BUDGET: Duration = [4 * 60 * 2 * 0.9, 4 * 60 * 5 * 0.9];

const FILE = 'test/runner/durations.json';
const USUALLY_SLOW = /^test\/(docker|interop|kubernetes|netns|soak)\//;

export function readDurations(root: string): Durations {
  return JSON.parse(readFileSync(join(root, FILE), 'utf8')) as Durations;
}

export function writeDurations(root: string, durations: Durations): void {
  const rounded = (seconds: number): number =>
    seconds < 10 ? Math.ceil(seconds * 10) / 10 : Math.round(seconds);
  const lines = Object.entries(durations).map(
    ([name, times]) => `  "${name}": [${times.map(rounded).join(', ')}]`,
  );
  writeFileSync(join(root, FILE), `{\n${lines.sort().join(',\n')}\n}\n`);
}

/** The job's record, or else that of its file without a variant, or else an estimate. */
export function durationOf(job: Job, durations: Durations): Duration {
  const estimate: Duration = USUALLY_SLOW.test(job.file) ? [30, 60] : [1, 1];
  return durations[jobName(job)] ?? durations[job.file] ?? estimate;
}

/** Returns the reasons why these jobs may not be a suite with this budget. */
export function budgetProblems(jobs: readonly Job[], durations: Durations, budget = BUDGET): string[] {
  const problems = jobs
    .filter((job) => durations[jobName(job)] === undefined)
    .map((job) => `${jobName(job)} has no record. Run "npm run test:full -- --record ${job.file}" as root.`);
  for (const [index, what] of [
    [0, 'CPU time'],
    [1, 'running time'],
  ] as const) {
    const sum = Math.round(jobs.reduce((total, job) => total + durationOf(job, durations)[index], 0));
    if (sum > budget[index])
      problems.push(
        `The suite takes ${sum} s of ${what}, and its budget is ${budget[index]} s. Test at a lower level, or move tests to a longer suite.`,
      );
  }
  return problems;
}
