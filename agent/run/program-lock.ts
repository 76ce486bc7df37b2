/**
 * Keeps the pages of Node.js and its libraries in memory. Before the kernel ends a program that leaks memory,
 * it evicts all other code again and again, and the daemon would spend that time waiting for the disk.
 *
 * The pages that the start has used stay locked, although an idle daemon needs less than half of them. The
 * first DNS query and the first bulk transfer need many of the others, mainly for V8's parser and compilers,
 * and a stalled disk would stop them. The heap cannot be locked, because V8 must be able to discard parts of
 * it.
 *
 * Locking needs CAP_IPC_LOCK or a high RLIMIT_MEMLOCK. These functions never fail.
 */
import { readFileSync } from 'node:fs';
import { naturalOrder } from '../platform/base/findings/limits.ts';
import type { Log } from '../platform/base/log.ts';
import { lockNow, lockOnFault } from '../platform/io/libc.ts';

/** A private, read-only mapping of a file in /proc/self/maps: the code or the constants of a program. */
const PROGRAM_MAPPING = /^([0-9a-f]+)-([0-9a-f]+) r-([-x])p \S+ \S+ \d+ +\//gm;

interface Range {
  readonly address: number;
  readonly lengthBytes: number;
}

/** Locks each page that the daemon has used or will use. Call it before the start. */
export function lockUsedPages(log: Log): void {
  try {
    for (const { address, lengthBytes } of programMappings())
      if (lockOnFault(address, lengthBytes) < 0) throw new Error('the kernel refused mlock2');
  } catch (err) {
    log.debug({ err }, 'cannot lock the program in memory');
  }
}

/**
 * Locks all code that has not run yet, because the parts of V8's compilers that a later load needs differ
 * between versions of Node.js. Call it after the start.
 */
export function lockRemainingCode(log: Log): void {
  // The first comparison reads the locale data, and a log line about other hosts may need it at any time.
  naturalOrder('h1', 'h2');
  try {
    const code = programMappings().filter(({ isCode }) => isCode);
    for (const { address, lengthBytes } of code)
      if (lockNow(address, lengthBytes) < 0) throw new Error('the kernel refused mlock2');
  } catch (err) {
    log.debug({ err }, 'cannot lock the code that has not run yet');
  }
}

function programMappings(): (Range & { readonly isCode: boolean })[] {
  const matches = readFileSync('/proc/self/maps', 'latin1').matchAll(PROGRAM_MAPPING);
  return Array.from(matches, ([, from = '', to = '', permission]) => {
    const address = Number.parseInt(from, 16);
    return { address, lengthBytes: Number.parseInt(to, 16) - address, isCode: permission === 'x' };
  });
}
