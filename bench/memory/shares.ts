/** What the resident memory of a daemon is, from its smaps. */
import { mappingsOf } from '../../agent/io/smaps.ts';
import type { Mapping } from '../../agent/io/smaps.ts';

const KIB_PER_MIB = 1024;
/** The memory of the packet core: 160 MiB, as asconfig.json has it, and the file of its flows mapped into it. */
const CORE_KIB = 96 * 1024;

function shareOf({ name, permissions, kib }: Mapping): string {
  if (name.includes('flows') || kib('Size') >= CORE_KIB) return 'packet core';
  if (name.startsWith('/')) return 'program files';
  if (permissions.includes('x')) return 'compiled code';
  if (name === '[heap]') return 'C libraries';
  return 'other';
}

/** MiB by share, largest first. */
export function sharesMib(pid: number): ReadonlyMap<string, number> {
  const shares = new Map<string, number>();
  for (const mapping of mappingsOf(pid)) {
    const share = shareOf(mapping);
    shares.set(share, (shares.get(share) ?? 0) + mapping.kib('Rss') / KIB_PER_MIB);
  }
  return new Map([...shares].sort(([, a], [, b]) => b - a));
}
