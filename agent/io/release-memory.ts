/** Gives memory back to the system that only the start needed. */
import { koffi } from './ffi.ts';
import { mappingsOf } from './smaps.ts';
import type { Mapping } from './smaps.ts';

const MADV_DONTNEED = 4;
const M_TRIM_THRESHOLD = -1;
/** What glibc begins with. */
const TRIM_BYTES = 128 << 10;

/**
 * Pages of programs and libraries that nobody has changed. What is still needed of them comes back from the page cache by
 * itself.
 */
function programPages(): Mapping[] {
  return mappingsOf('self').filter(
    ({ permissions, name, kib }) =>
      /^r-.p$/.test(permissions) && name.startsWith('/') && kib('Anonymous') === 0,
  );
}

/** Returns what kept it from doing so. */
export function releaseMemory(): Error | undefined {
  try {
    const libc = koffi.load(null);
    const madvise = libc.func('int madvise(uintptr_t, size_t, int)');
    for (const { start, end } of programPages()) madvise(start, end - start, MADV_DONTNEED);
    // Freed, but kept by malloc. musl has no such calls.
    libc.func('int malloc_trim(size_t)')(0);
    // That leaves out the free ends of other threads' arenas, and glibc has raised the size from which it trims these by itself.
    libc.func('int mallopt(int, int)')(M_TRIM_THRESHOLD, TRIM_BYTES);
    return undefined;
  } catch (error) {
    return error as Error;
  }
}
