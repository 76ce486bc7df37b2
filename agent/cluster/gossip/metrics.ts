/** Metrics of membership and replicated state. */
import type { Lag } from '../../../proto/lag.ts';
import type { StateNode } from '../../../proto/state/interface.ts';
import type { SwimNode } from '../../../proto/swim/interface.ts';
import { monotonicMs } from '../../platform/base/clock.ts';
import { by, counter, gauge } from '../../platform/metrics/metric.ts';
import type { Metric, Sample } from '../../platform/metrics/metric.ts';

export function gossipMetrics(swim: SwimNode, state: Pick<StateNode, 'counters'>): Metric[] {
  /** Membership counts as `type:in`, `type:out`, `drop:reason` and `seal:[clear-]in|out`. */
  function* messages(isWanted: (kind: string) => boolean, labels: Labels): Generator<Sample> {
    for (const [key, count] of swim.counters().counts) {
      const [kind = '', rest = ''] = key.split(':');
      if (isWanted(kind)) yield [labels(kind, rest), count];
    }
  }
  const records = (kind: string): Iterable<Sample> =>
    by(
      'reason',
      [...state.counters()].flatMap(([key, count]) =>
        key.startsWith(`${kind}:`) ? [[key.slice(kind.length + 1), count] as const] : [],
      ),
    );
  return [
    counter('gossip_messages_total', 'Gossip messages, by type', ['type', 'direction'], () =>
      messages(
        (kind) => kind !== 'drop' && kind !== 'seal',
        (type, direction) => ({ type, direction }),
      ),
    ),
    counter(
      'gossip_sealed_total',
      'Gossip packets and streams, encrypted and unencrypted',
      ['direction', 'sealed'],
      () =>
        messages(
          (kind) => kind === 'seal',
          (_, rest) => {
            const direction = rest.replace('clear-', '');
            return { direction, sealed: rest === direction ? 'yes' : 'no' };
          },
        ),
    ),
    counter('gossip_drops_total', 'Gossip messages dropped, by reason', ['reason'], () =>
      messages(
        (kind) => kind === 'drop',
        (_, reason) => ({ reason }),
      ),
    ),
    counter('state_refused_total', 'Updates of other hosts’ records refused, by reason', ['reason'], () =>
      records('refused'),
    ),
    counter('state_drops_total', 'Messages of the replicated state dropped, by reason', ['reason'], () =>
      records('drop'),
    ),
    counter(
      'state_withheld_total',
      'Requests sent to the owner of records, because a replica differed from the owner’s signed digest',
      () => state.counters().get('withheld') ?? 0,
    ),
    counter('state_divergences_total', 'Records that had to be repaired; must stay 0', () => {
      return state.counters().get('divergence') ?? 0;
    }),
  ];
}

export function latenessMetrics(lag: Lag): Metric[] {
  return [
    gauge(
      'cautious',
      '1 while this host of a large cluster keeps running late, and waits longer before it declares a peer dead',
      () => Number(lag.isCautious(monotonicMs())),
    ),
  ];
}

type Labels = (kind: string, rest: string) => Record<string, string>;
