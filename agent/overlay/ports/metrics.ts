/** The metrics of published ports. */
import { counter, gauge } from '../../platform/metrics/metric.ts';
import type { Metric } from '../../platform/metrics/metric.ts';
import type { ProxySlots } from './proxy/proxy-slots.ts';

interface Source {
  readonly published: () => number;
  readonly slots: () => Pick<ProxySlots, 'used' | 'refused' | 'denied'>;
}

export function portsMetrics(source: Source): Metric[] {
  return [
    gauge('published_ports', 'Ports that this host publishes for its containers (`docker run -p`).', () =>
      source.published(),
    ),
    gauge(
      'published_ports_relayed',
      'TCP connections and UDP flows to published ports that overlayd proxies, such as those to the loopback address.',
      () => source.slots().used,
    ),
    counter(
      'published_ports_refused_total',
      'Connections and datagrams to published ports that were refused because the proxy was at its limit.',
      () => source.slots().refused,
    ),
    counter(
      'published_ports_denied_total',
      'Connections and datagrams to published ports that the proxy refused because network policy does not allow their client.',
      () => source.slots().denied,
    ),
  ];
}
