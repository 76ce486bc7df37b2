/** Memory mappings of a process, proc_pid_smaps(5). */
import { readFileSync } from 'node:fs';

export interface Mapping {
  readonly start: number;
  readonly end: number;
  /** As `r-xp`. */
  readonly permissions: string;
  /** The path of a file, a name such as `[heap]`, or nothing. */
  readonly name: string;
  readonly kib: (field: 'Size' | 'Rss' | 'Anonymous') => number;
}

export function mappingsOf(pid: number | 'self'): Mapping[] {
  return readFileSync(`/proc/${pid}/smaps`, 'utf8')
    .split(/^(?=[0-9a-f]+-[0-9a-f]+ )/m)
    .map((block) => {
      const [, start = '', end = '', permissions = '', name = ''] =
        /^([0-9a-f]+)-([0-9a-f]+) (\S+) \S+ \S+ \S+ *(.*)$/m.exec(block) ?? [];
      return {
        start: parseInt(start, 16),
        end: parseInt(end, 16),
        permissions,
        name,
        kib: (field) => Number(new RegExp(`^${field}:\\s+(\\d+) kB`, 'm').exec(block)?.[1]),
      };
    });
}
