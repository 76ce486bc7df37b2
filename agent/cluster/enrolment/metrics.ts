/** Metrics of the closed cluster. */
import type { EnrolmentNode } from '../../../proto/enrolment/interface.ts';
import { counter, gauge } from '../../platform/metrics/metric.ts';
import type { Metric, Sample } from '../../platform/metrics/metric.ts';

export function clusterMetrics(node: EnrolmentNode, isClosed: () => boolean): Metric[] {
  const counts = (): [kind: string, rest: string, count: number][] =>
    Array.from(node.counters(), ([key, count]) => {
      const [kind = '', rest = ''] = key.split(':');
      return [kind, rest, count];
    });
  return [
    gauge('cluster_closed', '1 if hosts need a token to join, otherwise 0', () => Number(isClosed())),
    gauge(
      'cluster_admitted_hosts',
      'Members of the closed cluster, including this host',
      () => node.members().size,
    ),
    gauge(
      'cluster_disputes',
      'Members that apply different revocations than this host',
      () => node.disputes().length,
    ),
    gauge(
      'invitations_open',
      'Tokens of all members that can still admit a host',
      () => node.invitations().filter(({ state }) => state === 'open').length,
    ),
    counter(
      'enrolment_exchanges_total',
      'Join requests and synchronisations between members, by result',
      ['type', 'result'],
      () =>
        counts().flatMap(([type, result, count]): Sample[] =>
          type === 'drop' ? [] : [[{ type, result }, count]],
        ),
    ),
    counter('enrolment_drops_total', 'Enrolment streams and records dropped, by reason', ['reason'], () =>
      counts().flatMap(([type, reason, count]): Sample[] => (type === 'drop' ? [[{ reason }, count]] : [])),
    ),
  ];
}
