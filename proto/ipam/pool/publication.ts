/** Writes this host's records of a pool when their content has changed. */
import type { AllocationRecord, ReplicaRecord } from '../allocation.ts';
import { releaseAnswer } from '../rules/independence.ts';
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
  take(): RecordWrite[] {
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
      ...this.#state.released.keys(),
    ]);
    for (const name of names) {
      const replica = this.#state.replicas.get(name);
      const answer = replica ? answerTo(this.#state, name, replica) : releaseAnswer(this.#state, name);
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

/** Our answer to the owner of a replica. */
function answerTo(state: PoolState, owner: string, replica: Replica): ReplicaRecord | undefined {
  const { session, incarnation, allocation } = replica;
  const record = state.peers.get(owner)?.allocation;
  const isBehind = record?.session === session && record.allocation.rev < allocation.rev;
  // A host that is not ready may have been taken over, so its replica may be outdated.
  if (state.lineage === undefined || (isBehind && !state.isReady)) return undefined;
  return {
    owner,
    status: isBehind ? 'restore' : 'stored',
    session,
    incarnation,
    lineage: state.lineage,
    backupHost: state.asBackupHost,
    rev: allocation.rev,
    allocation: isBehind ? allocation : undefined,
  };
}
