/** What code outside proto/ipam may read of a pool's state. It changes the state only through RangePool. */
import type { Owned } from '../allocation.ts';
import type { PoolEvent } from '../events.ts';
import type { Peer, PoolState } from './pool-state.ts';
import type { Replica } from './saved.ts';

type Field =
  | 'self'
  | 'shared'
  | 'members'
  | 'session'
  | 'incarnation'
  | 'lineage'
  | 'expected'
  | 'allocation'
  | 'committedRev'
  | 'census'
  | 'unconfirmedBy'
  | 'hasAllocation'
  | 'isCommitted'
  | 'isReady'
  | 'newOwners'
  | 'recordMaxBytes';
type Query =
  | 'record'
  | 'owners'
  | 'others'
  | 'silentMembers'
  | 'unowned'
  | 'sharesLineage'
  | 'replicaKeyHex'
  | 'bytesWith'
  | 'fits';

export interface PoolView extends Readonly<Pick<PoolState, Field | Query>> {
  readonly peers: ReadonlyMap<string, Readonly<Pick<Peer, 'allocation'>>>;
  readonly replicas: ReadonlyMap<string, Readonly<Replica>>;
  readonly formerRecords: ReadonlyMap<number, Owned>;
  /** The events that have not been polled. */
  readonly events: readonly PoolEvent[];
}
