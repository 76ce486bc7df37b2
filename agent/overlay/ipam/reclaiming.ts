/** Takes over the ranges of a host that is permanently gone, and tells which of them are not free yet. */
import { isEmpty } from '../../../proto/ipam/allocation.ts';
import type { Block } from '../../../proto/ipam/block.ts';
import { intersect } from '../../../proto/ipam/block.ts';
import { OverlaydError } from '../../platform/base/errors.ts';
import { absentMembers } from './capacity.ts';
import type { PoolClock } from './hand-out.ts';
import type { Reclaimed } from './interface.ts';
import type { NetworkPool } from './network-pool.ts';
import { reclaimRefusal } from './refusals.ts';

export interface Unreclaimed {
  readonly network: string;
  readonly backupHost?: string;
  /** The members without which no census can free the addresses. */
  readonly waitsFor?: string[];
}

const RECLAIM_MS = 15_000;

/**
 * Works on all pools in parallel. Throws OverlaydError if all pools refuse or the host has no ranges;
 * otherwise refusals are part of the result.
 */
export async function reclaim(
  pools: Iterable<NetworkPool>,
  host: string,
  clock: PoolClock,
): Promise<readonly Reclaimed[]> {
  const results = await Promise.all([...pools].map((pool) => reclaimIn(pool, host, clock)));
  const reported = results.filter((result) => result !== undefined);
  if (reported.some(({ refused }) => refused === undefined)) return reported;
  const [first] = reported;
  if (first?.refused !== undefined) throw first.refused;
  throw new OverlaydError('OVL_RECLAIM_NOTHING', `host ${JSON.stringify(host)} has no addresses`, {
    hint: '"overlayd networks ranges" lists the addresses of each host.',
    exitCode: 5,
  });
}

/**
 * Undefined if a removed host has no ranges in this pool any more. A restart forgets the record of such a
 * host, so any addresses without an owner may then have been its.
 */
export function unreclaimed(pool: NetworkPool, host: string, hasNewKey: boolean): Unreclaimed | undefined {
  const { view } = pool.pool;
  const network = pool.network.name;
  const records = [...view.formerRecords.values()].filter(({ name }) => name === host);
  const blocks = records.length > 0 ? records.flatMap(({ record }) => record.allocation.own) : [view.shared];
  // The pools regard a revoked host as a member until they see its removal record.
  const isKept = !hasNewKey && view.others().some(({ name, record }) => name === host && !isEmpty(record));
  if (!isKept && (!view.hasAllocation || intersect(blocks, view.unowned()).length === 0)) return undefined;
  const backupHost = records.at(-1)?.record.allocation.backupHosts[0]?.name;
  if (backupHost !== undefined && pool.pool.isAlive(backupHost)) return { network, backupHost };
  const waitsFor = absentMembers(pool).filter((name) => name !== host);
  return { network, ...(waitsFor.length > 0 && { waitsFor }) };
}

async function reclaimIn(pool: NetworkPool, host: string, clock: PoolClock): Promise<Reclaimed | undefined> {
  const cidrs = currentRanges(pool, host);
  if (cidrs === undefined) return undefined;
  const network = pool.network.name;
  try {
    await reclaimFrom(pool, host, clock);
    return { network, cidrs };
  } catch (refused) {
    if (!(refused instanceof OverlaydError)) throw refused;
    return { network, cidrs: [], refused };
  }
}

/** undefined: the host has no range here, or it was taken over already. */
function currentRanges(pool: NetworkPool, host: string): string[] | undefined {
  const { peers, newOwners, allocation: ours } = pool.pool.view;
  const texts = (blocks: readonly Block[]): string[] => blocks.map((block) => pool.blockText(block));
  const left = pool.pool.reclaimable(host);
  if (left !== undefined) return texts(left.allocation.own);
  const had = peers.get(host)?.allocation;
  if (had === undefined || had.incarnation === 0 || isEmpty(had)) return undefined;
  return newOwners.has(had.incarnation) || ours.takenOver.includes(had.incarnation)
    ? undefined
    : texts(had.allocation.own);
}

async function reclaimFrom(pool: NetworkPool, host: string, clock: PoolClock): Promise<void> {
  pool.checkWritable(clock.now());
  const answer = await pool.until(() => {
    const now = clock.now();
    const given = pool.pool.reclaim(now, host);
    pool.save(now);
    clock.soon();
    return given.done || given.reason !== 'not-ready' ? given : undefined;
  }, RECLAIM_MS);
  if (answer?.done === true) return;
  throw reclaimRefusal(pool, host, answer);
}
