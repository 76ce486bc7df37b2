/**
 * Builds the records and messages with which a worker can take part in an administrator's address pool. They
 * name the administrator's incarnation and session, which the fuzzer could not guess.
 */
import type { Allocation, AllocationRecord, ReplicaRecord } from '../../proto/ipam/allocation.ts';
import { encodeAsk, encodeRefuse } from '../../proto/ipam/ask.ts';
import {
  decodeAllocationRecord,
  encodeAllocationRecord,
  encodeReplicaRecord,
  replicaKey,
} from '../../proto/ipam/records.ts';
import { TABLE } from '../../proto/state/interface.ts';
import type { StateRecord } from '../../proto/state/interface.ts';
import type { ScriptedRecord } from './record-step.ts';

export interface RangeSeeds {
  /** Versions of the worker's allocation record, and replicas of the administrator's. */
  readonly records: readonly ScriptedRecord[];
  readonly messages: readonly Uint8Array[];
  /** The last byte of an address that the worker owns. */
  readonly hostOfWorker: number;
}

/** Takes the real allocation records of both hosts. */
export function rangeSeeds(ofAdmin: StateRecord, ofWorker: StateRecord): RangeSeeds {
  const admin = decodeAllocationRecord(ofAdmin.value, 4);
  const worker = decodeAllocationRecord(ofWorker.value, 4);
  const { key: pool } = ofWorker;
  const { session, incarnation } = worker;
  const ask = { kind: 'ask', pool, session, incarnation, address: undefined, bits: 4 } as const;

  return {
    records: [
      ...allocationsOf(worker, admin).map((record) => {
        return { scope: 0, table: TABLE.range, key: pool, value: encodeAllocationRecord(record, 4) };
      }),
      ...replicasOf(admin, worker).map((record) => {
        const value = encodeReplicaRecord(record, 4);
        return { scope: 0, table: TABLE.rangeReplica, key: replicaKey(pool, 'admin'), value };
      }),
    ],
    messages: [
      encodeAsk(ask, 4),
      encodeAsk({ ...ask, address: admin.allocation.own.at(-1)!.base }, 4),
      encodeAsk({ ...ask, incarnation: 0 }, 4),
      encodeRefuse({ kind: 'refuse', pool, session: admin.session, reason: 'nothing-free' }),
    ],
    hostOfWorker: Number(worker.allocation.own.at(-1)!.base & 0xffn) + 1,
  };
}

function allocationsOf(worker: AllocationRecord, admin: AllocationRecord): AllocationRecord[] {
  const { incarnation, session, storeId } = admin;
  const block = worker.allocation.own.at(-1)!;
  const backupHosts = [{ name: 'admin', incarnation, storeId }];
  const next = (record: AllocationRecord, changes: Partial<Allocation>): AllocationRecord => {
    const rev = record.allocation.rev + 1;
    return { ...record, committedRev: rev, allocation: { ...record.allocation, rev, ...changes } };
  };

  return [
    next(worker, {
      own: [],
      transfers: [{ id: 1, block, to: 'admin', incarnation, session }],
    }),
    next(worker, { own: admin.allocation.own, docker: [block] }),
    next(worker, { accepted: [{ id: 1, donor: 'admin', donorIncarnation: incarnation, donorRev: 1 }] }),
    next(worker, { takenOver: [incarnation] }),
    next({ ...worker, wantsRelease: true, census: { id: 1, hash: 1n, isAsking: true } }, { backupHosts }),
    next(worker, { backupHosts }),
    // This record has almost the largest size.
    next(worker, { backupHosts, takenOver: Array.from({ length: 234 }, (_each, index) => index + 1) }),
    next({ ...worker, lineage: { atMs: 1, origin: 'w'.repeat(255) } }, {}),
  ];
}

function replicasOf(admin: AllocationRecord, worker: AllocationRecord): ReplicaRecord[] {
  const { session, incarnation, allocation } = admin;
  const backupHost = { name: 'worker', incarnation: worker.incarnation, storeId: worker.storeId };
  const shared = { owner: 'admin', session, incarnation, lineage: admin.lineage!, rev: allocation.rev };

  return (['stored', 'restore'] as const).map((status) => {
    return { ...shared, status, backupHost, allocation };
  });
}
