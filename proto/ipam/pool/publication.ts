/** Writes this host's records of a pool when their content has changed. */
import type { AllocationRecord, ReplicaRecord, ReplicaStatus } from '../allocation.ts';
import { releaseAnswer } from '../closed/independence.ts';
import { witnessAnswer } from '../leases/resumption.ts';
import { encodeAllocationRecord, encodeReplicaRecord, replicaKey } from '../records.ts';
import type { PoolState } from '../state/pool-state.ts';
import type { Replica } from '../state/saved.ts';

/** A `value` of undefined withdraws the record. */
export interface RecordWrite {
  readonly table: 'allocation' | 'replica';
  readonly key: Uint8Array;
  readonly value: Uint8Array | undefined;
}

export class Publication {
  readonly #state: PoolState;
  readonly #pool: Uint8Array;
  #allocation: AllocationRecord | undefined;
  /** By owner of the replica. */
  readonly #answers = new Map<string, ReplicaRecord>();

  constructor(state: PoolState, pool: Uint8Array) {
    this.#state = state;
    this.#pool = pool;
  }

  /** The hosts for which an answer is published. */
  get answered(): Iterable<string> {
    return this.#answers.keys();
  }

  /** Call only after the state was saved. */
  take(now: number): RecordWrite[] {
    const { family } = this.#state.options;
    const writes: RecordWrite[] = [];
    const record = this.#state.record();
    if (!isSame(record, this.#allocation)) {
      this.#allocation = record;
      writes.push({ table: 'allocation', key: this.#pool, value: encodeAllocationRecord(record, family) });
    }
    const names = new Set([
      ...this.#answers.keys(),
      ...this.#state.replicas.keys(),
      ...this.#state.closed.released.keys(),
    ]);
    for (const [name, { allocation }] of this.#state.peers) if (allocation?.needsWitnesses) names.add(name);
    for (const name of names) {
      const replica = this.#state.replicas.get(name);
      const answer = replica
        ? answerTo(now, this.#state, name, replica)
        : (releaseAnswer(this.#state, name) ?? witnessAnswer(this.#state, name));
      if (isSame(answer, this.#answers.get(name))) continue;
      if (answer === undefined) this.#answers.delete(name);
      else this.#answers.set(name, answer);
      const value = answer && encodeReplicaRecord(answer, family);
      writes.push({ table: 'replica', key: replicaKey(this.#pool, name), value });
    }
    return writes;
  }
}

/**
 * Compares by identity, because parts are never changed in place. `backupHost` can be skipped: it changes
 * only with our incarnation, and then all replicas are dropped.
 */
function isSame<T extends AllocationRecord | ReplicaRecord>(a: T | undefined, b: T | undefined): boolean {
  if (a === undefined || b === undefined) return a === b;
  return (Object.keys({ ...a, ...b }) as (keyof T)[]).every(
    (part) => part === 'backupHost' || a[part] === b[part],
  );
}

/**
 * Our answer to the owner of a replica. A new host gets none until we have committed the transfer of its
 * first block.
 */
function answerTo(now: number, state: PoolState, name: string, replica: Replica): ReplicaRecord | undefined {
  const { lineage } = state;
  if (lineage === undefined || (!replica.isRegistered && replica.fromRev > state.committedRev))
    return undefined;
  const { session, incarnation, beat, isReclaimRequested, allocation } = replica;
  const status = statusOf(state, name, replica);
  // Without a valid lease this host may have been taken over, so its replica may be outdated and must not be
  // restored.
  if (status === 'restore' && replica.isRegistered && !state.isValid(now)) return undefined;
  const copy = status === 'stored' ? undefined : allocation;
  const backupHost = state.asBackupHost;
  return {
    owner: name,
    status,
    session,
    incarnation,
    lineage,
    backupHost,
    beat,
    isReclaimRequested,
    rev: allocation.rev,
    allocation: copy,
  };
}

function statusOf(state: PoolState, name: string, replica: Replica): ReplicaStatus {
  if (replica.isPromised) return 'promised';
  // Never ask the owner to restore an incarnation that it has abandoned.
  if (replica.hasEnded) return 'stored';
  if (!replica.isRegistered) return 'restore';
  const record = state.peers.get(name)?.allocation;
  if (record === undefined || record.session !== replica.session) return 'stored';
  return record.incarnation === 0 || record.allocation.rev < replica.allocation.rev ? 'restore' : 'stored';
}
