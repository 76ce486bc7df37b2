/**
 * The recorded cost of each job. It orders and paces the queue, and decides which unit tests are in the quick
 * suite and in the gate's core. `--record` updates the records.
 */
import { readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { jobName } from './suites.ts';
import type { Job } from './suites.ts';

/** The CPU time of all the job's processes, and the time from its start to its end. */
export type Duration = readonly [cpuSeconds: number, seconds: number];
/** The key is the job's name. */
export type Durations = Readonly<Record<string, Duration>>;

export const DURATIONS_FILE = 'test/runner/durations.json';
const USUALLY_SLOW = /^test\/(docker|interop|kubernetes|netns|soak)\//;

export function readDurations(root: string): Durations {
  return JSON.parse(readFileSync(join(root, DURATIONS_FILE), 'utf8')) as Durations;
}

export function writeDurations(root: string, durations: Durations): void {
  const rounded = (seconds: number): number =>
    seconds < 10 ? Math.ceil(seconds * 10) / 10 : Math.round(seconds);
  const lines = Object.entries(durations).map(
    ([name, times]) => `  "${name}": [${times.map(rounded).join(', ')}]`,
  );
  writeFileSync(join(root, DURATIONS_FILE), `{\n${lines.sort().join(',\n')}\n}\n`);
}

/** The job's record, or else that of its file without a variant, or else an estimate. */
export function durationOf(job: Job, durations: Durations): Duration {
  const estimate: Duration = USUALLY_SLOW.test(job.file) ? [30, 60] : [1, 1];
  return durations[jobName(job)] ?? durations[job.file] ?? estimate;
}

export function cpuSecondsOf(job: Job, durations: Durations): number {
  return durationOf(job, durations)[0];
}
