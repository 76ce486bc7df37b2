/** Measures whether the machine's cores have time for another job. */
import { cpus } from 'node:os';
import { setTimeout as sleep } from 'node:timers/promises';

const SAMPLE_MS = 2000;
const MIN_IDLE_CORES = 0.2;

const idleMs = (): number => cpus().reduce((sum, { times }) => sum + times.idle, 0);

/** Watches the cores for two seconds, or until `interruption` settles. */
export async function hasIdleTime(interruption: Promise<unknown>): Promise<boolean> {
  const [idleBeforeMs, startMs] = [idleMs(), performance.now()];
  await Promise.race([interruption, sleep(SAMPLE_MS, undefined, { ref: false })]);
  return idleMs() - idleBeforeMs > (performance.now() - startMs) * MIN_IDLE_CORES;
}
