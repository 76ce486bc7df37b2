/**
 * The changes of the cluster that features can watch. Protocol objects call no listeners and only count their changes,
 * so this is the one place that turns those counters into signals, once a second.
 */
import type { StateChange } from '../../proto/state/interface.ts';
import { everySeconds } from '../base/beat.ts';
import { Signal } from '../base/signal.ts';
import type { Unwatch, Watchable } from '../base/signal.ts';

export interface ClusterSignals {
  /** Replicated records have changed. This includes every endpoint, so most features watch `clusterRecords`. */
  readonly records: Watchable<readonly StateChange[]>;
  /** Records of the whole cluster (scope 0) have changed. Endpoints are not among them. */
  readonly clusterRecords: Watchable<readonly StateChange[]>;
  /** A host has joined, left, failed or changed its metadata, or this host has stopped expecting other hosts. */
  readonly members: Watchable;
  /** A pinned key, a revocation or the operator's list of identities has changed. */
  readonly identities: Watchable;
  /** The gossip keys have changed. */
  readonly keys: Watchable;
}

type Versions = Record<'members' | 'identities' | 'keys', () => unknown>;

export function openSignals(
  records: ClusterSignals['records'],
  versions: Versions,
): { readonly signals: ClusterSignals; readonly close: Unwatch } {
  const checks: (() => void)[] = [];
  const signalOf = (version: () => unknown): Watchable => {
    const signal = new Signal();
    let last: unknown;
    checks.push(() => {
      const before = last;
      last = version();
      if (last !== before) signal.emit();
    });
    return signal;
  };
  const signals: ClusterSignals = {
    records,
    clusterRecords: {
      watch: (listener) =>
        records.watch((changes) => {
          const ofCluster = changes.filter(({ scope }) => scope === 0);
          if (ofCluster.length > 0) listener(ofCluster);
        }),
    },
    members: signalOf(versions.members),
    identities: signalOf(versions.identities),
    keys: signalOf(versions.keys),
  };
  return { signals, close: everySeconds(1, () => checks.forEach((check) => check())) };
}
