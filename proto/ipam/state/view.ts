/** What code outside proto/ipam may read of a pool's state. It changes the state only through RangePool. */
import type { Owned } from '../allocation.ts';
import type { PoolEvent } from '../events.ts';
import type { ClosedState } from './closed-state.ts';
import type { LeaseState } from './lease-state.ts';
import type { Peer, PoolState } from './pool-state.ts';
import type { Replica } from './saved.ts';

type Field =
  | 'self'
  | 'shared'
  | 'session'
  | 'incarnation'
  | 'lineage'
  | 'allocation'
  | 'committedRev'
  | 'hasAllocation'
  | 'isCommitted'
  | 'isSettled'
  | 'newOwners'
  | 'recordMaxBytes';
type Query =
  | 'record'
  | 'isValid'
  | 'owners'
  | 'others'
  | 'olderHosts'
  | 'unowned'
  | 'mayHaveEnded'
  | 'sharesLineage'
  | 'backupHostsAre'
  | 'answerOf'
  | 'replicaKeyHex'
  | 'bytesWith'
  | 'fits';

export interface PoolView extends Readonly<Pick<PoolState, Field | Query>> {
  readonly lease: Readonly<Pick<LeaseState, 'isConfirmed' | 'resumedUntilMs'>>;
  readonly closed: Readonly<Pick<ClosedState, 'members' | 'isLeaseless' | 'census' | 'expected'>>;
  readonly peers: ReadonlyMap<string, Readonly<Pick<Peer, 'allocation'>>>;
  readonly replicas: ReadonlyMap<string, Readonly<Replica>>;
  readonly formerRecords: ReadonlyMap<number, Owned>;
  /** The events that have not been polled. */
  readonly events: readonly PoolEvent[];
}
