import { by, counter, gauge } from '../metrics/metric.ts';
import type { Metric } from '../metrics/metric.ts';

interface Source {
  readonly counts: ReadonlyMap<string, number>;
  /** Containers whose questions come here. */
  readonly containers: () => number;
}

export function namesMetrics(source: Source): Metric[] {
  return [
    counter(
      'names_questions_total',
      'DNS queries of containers over UDP and TCP: `answered`, `forwarded` to Docker, or dropped as `malformed` or `flood`.',
      ['outcome'],
      () => by('outcome', source.counts),
    ),
    gauge('names_containers', 'Containers that find those of other hosts by name.', () =>
      source.containers(),
    ),
  ];
}
