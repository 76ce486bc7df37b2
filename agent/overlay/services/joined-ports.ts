/** Joins the ports of `services publish` into ranges for display. Its JSON has an entry for each port. */
import type { ServicePorts } from './schemas.ts';

export function joinedPorts<T extends ServicePorts>(all: readonly T[]): T[] {
  const ranges: T[] = [];
  /** The range that each kind of port would continue. */
  const latest = new Map<string, T>();
  for (const each of all.toSorted((a, b) => a.hostPort - b.hostPort)) {
    const { hostPort, port, count, ...others } = each;
    const kind = JSON.stringify([hostPort - port, others]);
    const range = latest.get(kind);
    if (range !== undefined && range.hostPort + range.count === hostPort) range.count += count;
    else latest.set(kind, ranges[ranges.push({ ...each }) - 1]!);
  }
  return ranges;
}
