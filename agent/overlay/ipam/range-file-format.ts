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
  .object({ id: u32, block, to: z.string(), life: u32, session: count, isFirst: z.boolean() })
  .transform(({ life, ...rest }) => ({ ...rest, incarnation: life }));
const taken = z
  .object({ id: u32, donor: z.string(), donorLife: u32, donorRev: count })
  .transform(({ donorLife, ...rest }) => ({ ...rest, donorIncarnation: donorLife }));
const estate = z
  .object({
    rev: count,
    isRoot: z.boolean(),
    guardians: z.array(guardian).max(2),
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
const ward = z
  .object({
    life: u32,
    session: count,
    beat: count,
    estate,
    fromRev: count,
    isRegistered: z.boolean(),
    isPromised: z.boolean(),
    isOver: z.boolean(),
    isWanted: z.boolean(),
    ownerKey: z.string().exactOptional(),
  })
  .transform(({ life, estate: allocation, isOver, isWanted, ...rest }) => ({
    ...rest,
    incarnation: life,
    allocation,
    hasEnded: isOver,
    isReclaimRequested: isWanted,
  }));

const poolLineage = z.object({ atMs: count, origin: z.string() });

export const savedPoolSchema = z
  .object({
    session: count,
    ledger: u32,
    life: u32,
    lineage: poolLineage.optional(),
    expected: poolLineage.exactOptional(),
    estate,
    isSettled: z.boolean(),
    retained: z.array(z.string()),
    wasUnbound: z.boolean().exactOptional(),
    wards: z.record(z.string(), ward),
    lease: z
      .object({ savedAtMs: count, untilMs: count, blocks: z.array(block), hadWitnesses: z.boolean() })
      .exactOptional(),
    inherited: z.array(block).exactOptional(),
    isEndless: z.boolean().exactOptional(),
    /** Replicas without a lease. Earlier releases ignore this key, and so never take them over. */
    endlessReplicas: z.record(z.string(), ward).optional(),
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
      wards,
      endlessReplicas,
      released,
      isEndless,
      expendable,
      ...rest
    }): SavedPool => ({
      ...rest,
      ...(released && { released: new Map(Object.entries(released)) }),
      ...(isEndless !== undefined && { isLeaseless: isEndless }),
      ...(expendable && { prunable: expendable }),
      storeId: ledger,
      incarnation: life,
      lineage,
      allocation,
      replicas: new Map(Object.entries({ ...wards, ...endlessReplicas })),
    }),
  );

/** Converts the saved state to the format that `savedPoolSchema` reads, except that blocks remain objects. */
export function savedPoolContent(saved: SavedPool): object {
  const { storeId, incarnation, allocation, replicas, released, isLeaseless, prunable, ...rest } = saved;
  const wards = [...replicas].map(([name, replica]) => {
    const { incarnation: life, allocation: copy, hasEnded, isReclaimRequested, ...flags } = replica;
    const estateOf = allocationContent(copy);
    return [
      name,
      { ...flags, life, estate: estateOf, isOver: hasEnded, isWanted: isReclaimRequested },
    ] as const;
  });
  const leaseless = wards.filter(([, { ownerKey }]) => ownerKey !== undefined);
  return {
    ...rest,
    isEndless: isLeaseless,
    expendable: prunable,
    ledger: storeId,
    life: incarnation,
    estate: allocationContent(allocation),
    wards: Object.fromEntries(wards.filter(([, { ownerKey }]) => ownerKey === undefined)),
    ...(leaseless.length > 0 && { endlessReplicas: Object.fromEntries(leaseless) }),
    ...(released && { released: Object.fromEntries(released) }),
  };
}

function allocationContent({ backupHosts, transfers, accepted, takenOver, ...rest }: Allocation): object {
  return {
    ...rest,
    closed: takenOver,
    guardians: backupHosts.map(({ name, incarnation, storeId }) => ({
      name,
      life: incarnation,
      ledger: storeId,
    })),
    gifts: transfers.map(({ incarnation, ...transfer }) => ({ ...transfer, life: incarnation })),
    taken: accepted.map(({ donorIncarnation, ...transfer }) => ({
      ...transfer,
      donorLife: donorIncarnation,
    })),
  };
}
