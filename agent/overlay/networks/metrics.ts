import { by, gauge } from '../../platform/metrics/metric.ts';
import type { Metric } from '../../platform/metrics/metric.ts';

/** `macs`: forwarding entries by network name. */
export function networkMetrics(macs: () => Iterable<readonly [string, number]>): Metric[] {
  return [
    gauge('fdb_entries', 'Forwarding entries, local and remote', ['network'], () => by('network', macs())),
  ];
}
