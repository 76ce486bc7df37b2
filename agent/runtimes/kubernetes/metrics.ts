/** Metrics of a Kubernetes Node. */
import { counter, gauge } from '../../platform/metrics/metric.ts';
import type { Metric } from '../../platform/metrics/metric.ts';

export interface MetricSources {
  readonly failingWatches: () => number;
  readonly isKeeper: () => boolean;
  readonly tokenSecondsLeft: () => number;
  readonly removedHosts: () => number;
}

export function kubernetesMetrics(sources: MetricSources): Metric[] {
  return [
    gauge('kubernetes_failing_watches', 'On Kubernetes: watches of the API server that do not work', () =>
      sources.failingWatches(),
    ),
    gauge(
      'kubernetes_keeper',
      'On Kubernetes: 1 if this Node renews the token and removes hosts, otherwise 0',
      () => Number(sources.isKeeper()),
    ),
    gauge(
      'kubernetes_token_remaining_seconds',
      'On Kubernetes: time until the token in the Secret expires; 0 if this Node knows no valid one',
      () => sources.tokenSecondsLeft(),
    ),
    counter(
      'kubernetes_removed_hosts_total',
      'On Kubernetes: hosts of deleted or re-imaged Nodes that this Node has removed',
      () => sources.removedHosts(),
    ),
  ];
}
