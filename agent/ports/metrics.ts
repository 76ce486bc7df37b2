import { counter, gauge } from '../metrics/metric.ts';
import type { Metric } from '../metrics/metric.ts';
import type { RelaySlots } from './proxy.ts';

interface Source {
  readonly published: () => number;
  readonly slots: () => Pick<RelaySlots, 'used' | 'refused'>;
}

export function portsMetrics(source: Source): Metric[] {
  return [
    gauge('published_ports', 'Ports of this host that lead to containers (`docker run -p`).', () =>
      source.published(),
    ),
    gauge(
      'published_ports_relayed',
      'Connections and datagram flows to published ports that overlayd passes on itself, as those by the loopback address.',
      () => source.slots().used,
    ),
    counter(
      'published_ports_refused_total',
      'Connections and datagrams to published ports that were refused, because overlayd passes on too many.',
      () => source.slots().refused,
    ),
  ];
}
