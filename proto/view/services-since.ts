import type { Winner } from './network-table.ts';

/** When the first member of an endpoint's services came, as its record says; Infinity: not known. */
export function servicesSince({ role, ips }: Pick<Winner, 'role' | 'ips'>): number {
  if (role !== undefined && role.sinceMs > 0) return role.sinceMs;
  return Math.min(...ips.flatMap(({ sinceMs, isAssigned }) => (isAssigned && sinceMs > 0 ? sinceMs : [])));
}
