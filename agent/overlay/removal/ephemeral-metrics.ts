/** Metrics of the ephemeral hosts and their keeper. */
import { counter, gauge } from '../../platform/metrics/metric.ts';
import type { Metric } from '../../platform/metrics/metric.ts';

export interface MetricSources {
  readonly hosts: () => number;
  readonly isPaused: () => boolean;
  readonly removed: () => number;
}

export function ephemeralMetrics(sources: MetricSources): Metric[] {
  return [
    gauge('ephemeral_hosts', 'Members that are removed automatically when they are gone', () =>
      sources.hosts(),
    ),
    gauge('ephemeral_removals_paused', '1 if this host sees no keeper that may remove ephemeral hosts', () =>
      Number(sources.isPaused()),
    ),
    counter('ephemeral_removed_hosts_total', 'Ephemeral hosts that this host has removed as the keeper', () =>
      sources.removed(),
    ),
  ];
}
