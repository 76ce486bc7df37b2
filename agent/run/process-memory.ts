/** Keeps the daemon's program in memory, and its keys out of core dumps. */
import { readFileSync, writeFileSync } from 'node:fs';
import type { Log } from '../platform/base/log.ts';
import { lockOnFault } from '../platform/io/libc.ts';

/** A private, read-only mapping of a file in /proc/self/maps: the code and constants of a program. */
const PROGRAM_MAPPING = /^([0-9a-f]+)-([0-9a-f]+) r-[-x]p \S+ \S+ \d+ +\//gm;

/**
 * Locks the pages of Node.js and its libraries that the daemon has used or will use. Before the kernel ends a
 * program that leaks memory, it evicts all other code again and again, and the daemon would spend that time
 * waiting for the disk. The heap cannot be locked, because V8 must be able to discard parts of it.
 *
 * It needs CAP_IPC_LOCK or a high RLIMIT_MEMLOCK, and never fails.
 */
export function lockProgram(log: Log): void {
  try {
    for (const [, from = '', to = ''] of readFileSync('/proc/self/maps', 'latin1').matchAll(
      PROGRAM_MAPPING,
    )) {
      const address = Number.parseInt(from, 16);
      const lengthBytes = Number.parseInt(to, 16) - address;
      if (lockOnFault(address, lengthBytes) < 0) throw new Error('the kernel refused mlock2');
    }
  } catch (err) {
    log.debug({ err }, 'cannot lock the program in memory');
  }
}

/**
 * The unit forbids core dumps, but containers have no such limit, and the kernel ignores it if it pipes dumps
 * to a program (core(5)). Never fails.
 */
export function excludeMemoryFromDumps(log: Log): void {
  try {
    writeFileSync('/proc/self/coredump_filter', '0');
  } catch (err) {
    log.debug({ err }, 'cannot exclude the memory from core dumps');
  }
}
