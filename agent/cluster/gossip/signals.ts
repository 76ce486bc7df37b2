/** The changes of the cluster that features can watch. */
import type { StateChange } from '../../../proto/state/interface.ts';
import type { Watchable } from '../../platform/base/signal.ts';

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

export function clusterRecordsOf(records: ClusterSignals['records']): ClusterSignals['clusterRecords'] {
  return {
    watch: (listener) =>
      records.watch((changes) => {
        const ofCluster = changes.filter(({ scope }) => scope === 0);
        if (ofCluster.length > 0) listener(ofCluster);
      }),
  };
}
