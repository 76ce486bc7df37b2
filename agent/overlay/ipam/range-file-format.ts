/**
 * Maps the fields of an allocation to their keys in the range file. The keys are those of released versions,
 * so they differ from the names in the code.
 */
import { z } from 'zod';
import type { Allocation, BackupHost } from '../../../proto/ipam/allocation.ts';
import type { Block } from '../../../proto/ipam/block.ts';
import { parseBlock } from '../../../proto/ipam/block.ts';
import type { SavedPool } from '../../../proto/ipam/state/saved.ts';

const u32 = z.int().min(0).max(0xffff_ffff);
const count = z.int().min(0);
const block = z.string().transform((text, context): Block => {
  const read = parseBlock(text);
  if (read !== undefined) return read.block;
  context.addIssue('no address block');
  return z.NEVER;
});
const guardian = z
  .object({ name: z.string(), life: u32, ledger: u32 })
  .transform(({ name, life, ledger }): BackupHost => ({ name, incarnation: life, storeId: ledger }));
const gift = z
  .object({ id: u32, block, to: z.string(), life: u32, session: count })
  .transform(({ life, ...rest }) => ({ ...rest, incarnation: life }));
const taken = z
  .object({ id: u32, donor: z.string(), donorLife: u32, donorRev: count })
  .transform(({ donorLife, ...rest }) => ({ ...rest, donorIncarnation: donorLife }));
const estate = z
  .object({
    rev: count,
    guardians: z.array(guardian),
    own: z.array(block),
    gifts: z.array(gift),
    taken: z.array(taken),
    closed: z.array(u32),
    docker: z.array(block),
  })
  .transform(({ guardians, gifts, taken: accepted, closed, ...rest }): Allocation => ({
    ...rest,
    takenOver: closed,
    backupHosts: guardians,
    transfers: gifts,
    accepted,
  }));
const replica = z
  .object({ life: u32, session: count, estate, ownerKey: z.string() })
  .transform(({ life, estate: allocation, ...rest }) => ({ ...rest, incarnation: life, allocation }));

const poolLineage = z.object({ atMs: count, origin: z.string() });

export const savedPoolSchema = z
  .object({
    session: count,
    ledger: u32,
    life: u32,
    lineage: poolLineage.optional(),
    expected: poolLineage.exactOptional(),
    estate,
    inherited: z.array(block).exactOptional(),
    unconfirmedBy: z.array(u32).exactOptional(),
    pins: z.array(z.tuple([z.string().min(1), z.string().regex(/^[0-9a-f]{64}$/)])).optional(),
    endlessReplicas: z.record(z.string(), replica).optional(),
    released: z.record(z.string(), z.object({ incarnation: u32, rev: count })).optional(),
    share: block.exactOptional(),
    formerDocker: block.exactOptional(),
    expendable: z.array(u32).exactOptional(),
  })
  .transform(
    ({
      ledger,
      life,
      lineage,
      estate: allocation,
      endlessReplicas,
      released,
      pins,
      expendable,
      ...rest
    }): SavedPool => ({
      ...rest,
      ...(released && { released: new Map(Object.entries(released)) }),
      ...(pins && { pins: new Map(pins) }),
      ...(expendable && { prunable: expendable }),
      storeId: ledger,
      incarnation: life,
      lineage,
      allocation,
      replicas: new Map(Object.entries(endlessReplicas ?? {})),
    }),
  );

/**
 * Until 0.10.0: these keys mean nothing, but 0.8.0 requires them. On Kubernetes, its daemon resumes from the
 * same files if its successor fails.
 */
const PREVIOUS_KEYS = {
  pool: { isSettled: true, retained: [], wards: {} },
  replica: { beat: 0, fromRev: 0, isRegistered: true, isPromised: false, isOver: false, isWanted: false },
  allocation: { isRoot: false },
  transfer: { isFirst: false },
} as const;

/** Converts the saved state to the format that `savedPoolSchema` reads, except that blocks remain objects. */
export function savedPoolContent(saved: SavedPool): object {
  const { storeId, incarnation, allocation, replicas, released, prunable, pins, ...rest } = saved;
  const copies = Array.from(replicas, ([name, { incarnation: life, allocation: copy, ...others }]) => {
    return [name, { ...PREVIOUS_KEYS.replica, ...others, life, estate: allocationContent(copy) }] as const;
  });
  return {
    ...PREVIOUS_KEYS.pool,
    ...rest,
    // The migration takes an allocation without this key for one with a lease.
    isEndless: incarnation !== 0,
    expendable: prunable,
    ledger: storeId,
    life: incarnation,
    estate: allocationContent(allocation),
    ...(copies.length > 0 && { endlessReplicas: Object.fromEntries(copies) }),
    ...(released && { released: Object.fromEntries(released) }),
    ...(pins && { pins: [...pins] }),
  };
}

function allocationContent({ backupHosts, transfers, accepted, takenOver, ...rest }: Allocation): object {
  return {
    ...PREVIOUS_KEYS.allocation,
    ...rest,
    closed: takenOver,
    guardians: backupHosts.map(({ name, incarnation, storeId }) => ({
      name,
      life: incarnation,
      ledger: storeId,
    })),
    gifts: transfers.map(({ incarnation, ...transfer }) => ({
      ...PREVIOUS_KEYS.transfer,
      ...transfer,
      life: incarnation,
    })),
    taken: accepted.map(({ donorIncarnation, ...transfer }) => ({
      ...transfer,
      donorLife: donorIncarnation,
    })),
  };
}
