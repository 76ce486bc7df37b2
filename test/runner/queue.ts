/** The one queue of a test run. The longest jobs start first, so that no slot runs alone at the end. */
import { readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import type { Job } from './suites.ts';

/** Seconds by file. `--record` updates them. */
export type Durations = Readonly<Record<string, number>>;

const DURATIONS_FILE = 'test/runner/durations.json';
/** The order of shorter files does not matter, and leaving them out keeps the list stable. */
const RECORDED_MIN_SECONDS = 5;
const USUALLY_SLOW = /^test\/(docker|interop|netns|soak)\//;

export function readDurations(root: string): Durations {
  return JSON.parse(readFileSync(join(root, DURATIONS_FILE), 'utf8')) as Durations;
}

export function writeDurations(root: string, durations: Durations): void {
  const kept = Object.entries(durations)
    .filter(([file, seconds]) => seconds >= RECORDED_MIN_SECONDS || USUALLY_SLOW.test(file))
    .map(([file, seconds]) => [file, Math.round(seconds)] as const)
    .sort(([a], [b]) => (a < b ? -1 : 1));
  writeFileSync(join(root, DURATIONS_FILE), `${JSON.stringify(Object.fromEntries(kept), null, 2)}\n`);
}

export function longestFirst(jobs: readonly Job[], durations: Durations): Job[] {
  const seconds = ({ file }: Job): number => durations[file] ?? (USUALLY_SLOW.test(file) ? 60 : 1);
  return jobs.toSorted((a, b) => seconds(b) - seconds(a));
}

/** Runs the items in order, at most `slots` at a time. No further item starts once `signal` is aborted. */
export async function runQueue<Item>(
  items: readonly Item[],
  slots: number,
  signal: AbortSignal,
  run: (item: Item) => Promise<void>,
): Promise<void> {
  const waiting = items.values();
  const work = async (): Promise<void> => {
    for (const item of waiting) if (!signal.aborted) await run(item);
  };
  await Promise.all(Array.from({ length: slots }, work));
}
