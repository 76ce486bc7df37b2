/**
 * Reads from procfs how long a thread has run and how long the CPUs were idle. See proc_pid_stat(5) and
 * proc_stat(5). `proc` is the mount point of procfs. No function throws if a file is missing.
 */
import { readlinkSync } from 'node:fs';
import { basename, join } from 'node:path';
import { readOrEmpty, statFields } from './cpu-group.ts';

/** procfs counts in units of USER_HZ, which is 100 on every supported architecture. */
export const TICK_MS = 10;
const STAT = { userTicks: 14, systemTicks: 15 } as const;
/** Captures the number of a CPU, its idle time, and the time that it was idle while a task waited for I/O. */
const CPU_LINE = /^cpu(\d+) \d+ \d+ \d+ (\d+) (\d+)/gm;

/**
 * The ID of the calling thread, or 0 if it is unknown. Unlike the result of gettid(2), this ID is also valid
 * in the procfs of another PID namespace.
 */
export function ownThreadId(proc: string): number {
  try {
    return Number(basename(readlinkSync(join(proc, 'thread-self'))));
  } catch {
    return 0;
  }
}

/** The CPU time of a thread of this process, or undefined if the thread has ended. */
export function threadCpuMs(proc: string, threadId: number): number | undefined {
  const field = statFields(join(proc, `self/task/${threadId}/stat`));
  const ticks = Number(field(STAT.userTicks)) + Number(field(STAT.systemTicks));
  return Number.isNaN(ticks) ? undefined : ticks * TICK_MS;
}

/** The total idle time of the CPUs on which a new thread of this process could run. */
export function allowedIdleMs(proc: string): number {
  const isAllowed = allowedCpus(proc);
  let ticks = 0;
  for (const [, cpu, idle, ioWait] of readOrEmpty(proc, 'stat').matchAll(CPU_LINE)) {
    if (isAllowed(Number(cpu))) ticks += Number(idle) + Number(ioWait);
  }
  return ticks * TICK_MS;
}

/** Parses the main thread's affinity, such as "0-3,8". The kernel has already limited it to the cpuset. */
function allowedCpus(proc: string): (cpu: number) => boolean {
  const list = /^Cpus_allowed_list:\s*(\S+)/m.exec(readOrEmpty(proc, 'self/status'))?.[1];
  const ranges = list?.split(',').map((range) => range.split('-').map(Number)) ?? [];
  return (cpu) => ranges.some((range) => cpu >= range[0]! && cpu <= range.at(-1)!);
}
