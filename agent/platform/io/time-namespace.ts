/**
 * Reads the kernel's own clocks. A time namespace shifts the clocks that a process sees (time_namespaces(7)),
 * but not those of eBPF programs, or of a process in another namespace. So a time that leaves this process is
 * converted here.
 */
import { uptime } from 'node:os';
import { monotonicMs } from '../base/clock.ts';
import { readOrEmpty } from './cpu-group.ts';

/** Never changes while a process runs. A kernel without time namespaces lacks the file. */
const OFFSETS = '/proc/self/timens_offsets';

/** How far this process's clock is ahead of the kernel's. */
export function clockOffsetMs(clock: 'monotonic' | 'boottime'): number {
  const line = new RegExp(`^${clock} +(-?\\d+) +(\\d+)$`, 'm');
  const [, seconds = 0, nanoseconds = 0] = line.exec(readOrEmpty(OFFSETS)) ?? [];
  return Number(seconds) * 1_000 + Number(nanoseconds) / 1e6;
}

/** Converts a result of `monotonicMs` to the kernel's CLOCK_MONOTONIC. */
export function kernelMsAt(atMs: number): number {
  const originMs = Number(process.hrtime.bigint()) / 1e6 - monotonicMs();
  return originMs + atMs - clockOffsetMs('monotonic');
}

/** The time since the kernel has booted, including the time in which the machine slept. */
export function kernelUptimeMs(): number {
  return uptime() * 1_000 - clockOffsetMs('boottime');
}
