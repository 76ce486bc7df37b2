/** Metrics of the closed cluster. */
import type { EnrolmentNode } from '../../../proto/enrolment/interface.ts';
import { by, counter, gauge } from '../../platform/metrics/metric.ts';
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
    gauge(
      'membership_entries',
      'Members, admissions, revocations and invitations, by the limit that they count against',
      ['limit'],
      () =>
        by(
          'limit',
          node.limits().map(({ limit, used }) => [limit, used]),
        ),
    ),
    gauge('membership_entries_max', 'The limits of overlayd_membership_entries', ['limit'], () =>
      by(
        'limit',
        node.limits().map(({ limit, max }) => [limit, max]),
      ),
    ),
    gauge(
      'cluster_checkpoints',
      'Number of times that the cluster has dropped the history of removed hosts',
      () => node.checkpoints,
    ),
    gauge(
      'cluster_checkpoint_awaited_hosts',
      'Members that keep the cluster from dropping the history of removed hosts',
      () => node.awaitedMembers().length,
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
