/** Memory and CPU time of a peer's daemons, from /proc. */

import { readFileSync, readdirSync } from 'node:fs';
import { scheduledSeconds } from './cpu-group.ts';

const KIB_PER_MIB = 1024;
/** USER_HZ, which is the same on all supported architectures. */
const TICKS_PER_SECOND = 100;

/** The memory of a process in MiB, from proc_pid_status(5). */
export interface Memory {
  /** All resident pages, including those of the program's files. */
  readonly now: number;
  /** The highest value that `now` has had. */
  readonly peak: number;
  /** The resident pages that belong to no file. */
  readonly private: number;
  /** The resident pages of files in memory, such as the connection tables. */
  readonly shared: number;
}

export function memoryMib(pid: number): Memory {
  const status = readFileSync(`/proc/${pid}/status`, 'utf8');
  const field = (name: string): number =>
    Number(new RegExp(`^${name}:\\s+(\\d+) kB`, 'm').exec(status)?.[1]) / KIB_PER_MIB;
  return { now: field('VmRSS'), peak: field('VmHWM'), private: field('RssAnon'), shared: field('RssShmem') };
}

/** CPU seconds of all threads of a process since it began. */
export function cpuSeconds(pid: number): number {
  const threads = readdirSync(`/proc/${pid}/task`);
  return threads.reduce((sum, thread) => sum + scheduledSeconds(`/proc/${pid}/task/${thread}/schedstat`), 0);
}

/** Resolves with the CPU seconds that the daemons together took meanwhile. */
export async function cpuSecondsDuring<T>(
  pids: readonly number[],
  work: () => Promise<T>,
): Promise<[T, number]> {
  const used = (): number => pids.reduce((sum, pid) => sum + cpuSeconds(pid), 0);
  const before = used();
  const done = await work();
  return [done, used() - before];
}

/** Watches the daemons while `work` runs; resolves with the highest VmRSS seen in any of them, MiB. */
export async function peakRssDuring<T>(
  pids: readonly number[],
  work: () => Promise<T>,
): Promise<[T, number | undefined]> {
  let highest = 0;
  const sample = (): void => pids.forEach((pid) => (highest = Math.max(highest, memoryMib(pid).now)));
  const timer = setInterval(sample, 250);
  try {
    const done = await work();
    sample();
    return [done, pids.length > 0 ? highest : undefined];
  } finally {
    clearInterval(timer);
  }
}

/**
 * CPU seconds of a process and of the child processes that it has waited for. The resolution is one clock
 * tick.
 */
export function cpuSecondsWithChildren(pid: number): number {
  return statSeconds(pid).reduce((sum, seconds) => sum + seconds, 0);
}

/**
 * CPU seconds of the threads of a process and of all its descendants. Only the part of the processes that
 * have ended is counted in clock ticks.
 */
export function cpuSecondsOfTree(pid: number): number {
  const [, , endedUser = 0, endedSystem = 0] = statSeconds(pid);
  let seconds = cpuSeconds(pid) + endedUser + endedSystem;
  for (const child of readFileSync(`/proc/${pid}/task/${pid}/children`, 'utf8').match(/\d+/g) ?? []) {
    try {
      seconds += cpuSecondsOfTree(Number(child));
    } catch {
      // The child has just ended, so the next reading includes it.
    }
  }
  return seconds;
}

function statSeconds(pid: number): number[] {
  const stat = readFileSync(`/proc/${pid}/stat`, 'utf8');
  // Fields 14 to 17 of proc_pid_stat(5) are utime, stime, cutime and cstime. The name before field 3 may
  // contain spaces.
  const ticks = stat
    .slice(stat.lastIndexOf(')') + 2)
    .split(' ')
    .slice(11, 15);
  return ticks.map((field) => Number(field) / TICKS_PER_SECOND);
}
