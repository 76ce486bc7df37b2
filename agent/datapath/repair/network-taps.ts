/**
 * Reports that the data path has recreated the deleted TAP of a network. The kernel deletes macvlan
 * interfaces together with their parent. Another program has created those, and overlayd knows neither their
 * namespaces nor their settings, so the operator must act.
 */
import { monotonicMs } from '../../platform/base/clock.ts';
import type { Log } from '../../platform/base/log.ts';
import type { Notices } from '../../platform/base/findings/notices.ts';
import type { Unwatch } from '../../platform/base/signal.ts';
import type { Dataplane } from '../dataplane/dataplane.ts';
import { repairMessage } from './messages.ts';

export function reportRecreatedTaps(
  dataplane: Pick<Dataplane, 'events'>,
  notices: Pick<Notices, 'note'>,
  log: Pick<Log, 'warn'>,
): Unwatch {
  return dataplane.events.watch((event) => {
    if (event.type !== 'tap-recreated') return;
    const { name: tap } = event;
    const fix = `Restart the containers that had a macvlan interface on ${tap}, and configure ${tap} again if you had given it an address or a bridge.`;
    log.warn({ tap }, `${repairMessage(['the TAP of a network'])}. ${fix}`);
    const what = `another program has deleted ${tap}; overlayd has recreated it, but not the macvlan interfaces on it`;
    notices.note(monotonicMs(), { check: 'tap', severity: 'warn', what, cure: fix });
  });
}
