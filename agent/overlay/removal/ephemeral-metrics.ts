/** Metrics of the keeper of the ephemeral hosts. */
import { counter, gauge } from '../../platform/metrics/metric.ts';
import type { Metric } from '../../platform/metrics/metric.ts';

export interface MetricSources {
  readonly isPaused: () => boolean;
  readonly removed: () => number;
}

export function ephemeralMetrics(sources: MetricSources): Metric[] {
  return [
    gauge(
      'ephemeral_removals_paused',
      '1 if this host knows no host that may currently remove ephemeral hosts',
      () => Number(sources.isPaused()),
    ),
    counter('ephemeral_removed_hosts_total', 'Ephemeral hosts that this host has removed', () =>
      sources.removed(),
    ),
  ];
}
