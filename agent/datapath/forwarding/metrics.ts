import { counter } from '../../platform/metrics/metric.ts';
import type { Metric } from '../../platform/metrics/metric.ts';

export function forwardingMetrics(repairs: () => number): Metric[] {
  return [counter('table_repairs_total', 'Wrong forwarding entries that the daemon has corrected', repairs)];
}
