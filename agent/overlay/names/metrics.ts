/** Metrics of name resolution. */
import { by, counter, gauge } from '../../platform/metrics/metric.ts';
import type { Metric } from '../../platform/metrics/metric.ts';

interface Source {
  readonly counts: ReadonlyMap<string, number>;
  /** The number of containers whose DNS queries reach overlayd. */
  readonly containers: () => number;
}

export function namesMetrics(source: Source): Metric[] {
  return [
    counter(
      'names_questions_total',
      'DNS queries of containers over UDP and TCP: `answered`, `forwarded` to the upstream resolver, `denied` by network policy, or dropped as `malformed` or `flood`.',
      ['outcome'],
      () => by('outcome', source.counts),
    ),
    gauge('names_containers', 'Containers whose DNS queries overlayd answers.', () => source.containers()),
  ];
}
