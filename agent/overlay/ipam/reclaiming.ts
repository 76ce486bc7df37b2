/** Takes over the ranges of a host that is permanently gone, in each network where this host has the copy. */
import { isEmpty } from '../../../proto/ipam/allocation.ts';
import type { Block } from '../../../proto/ipam/block.ts';
import { intersect } from '../../../proto/ipam/block.ts';
import { OverlaydError } from '../../platform/base/errors.ts';
import { censusObstacles } from './capacity.ts';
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

/** The pools in which the ranges of a host have not been taken over, each with the host that can do that. */
export function unreclaimed(pools: Iterable<NetworkPool>, host: string, hasNewKey = false): Unreclaimed[] {
  return [...pools].flatMap((pool) => {
    const { view } = pool.pool;
    if (hasNoLease(pool, host)) return unfreed(pool, host, hasNewKey);
    // An observer keeps its replica after the takeover.
    const replica = view.replicas.get(host);
    if (replica !== undefined && view.newOwners.has(replica.incarnation)) return [];
    // After a restart this host cannot read the records of a revoked host, but still those of its backup
    // hosts.
    const copy = [...view.peers.keys()]
      .map((name) => view.answerOf(name, host))
      .find((answer) => answer !== undefined && !view.mayHaveEnded(answer.incarnation));
    if (copy === undefined && currentRanges(pool, host) === undefined) return [];
    const allocation = (replica ?? view.peers.get(host)?.allocation)?.allocation;
    // The takeover of a root needs both of its backup hosts, so a missing one is named first.
    const names = allocation?.backupHosts.map(({ name }) => name) ?? [];
    const backupHost = names.find((name) => !pool.pool.isAlive(name)) ?? names[0] ?? copy?.backupHost.name;
    return { network: pool.network.name, ...(backupHost !== undefined && { backupHost }) };
  });
}

export function hasNoLease({ pool: { view } }: NetworkPool, host: string): boolean {
  const replica = view.replicas.get(host);
  return view.closed.members !== undefined && (replica === undefined || replica.ownerKey !== undefined);
}

/** A restart forgets the record of a removed host. Any addresses without an owner may then have been its. */
function unfreed(pool: NetworkPool, host: string, hasNewKey: boolean): Unreclaimed | [] {
  const { view } = pool.pool;
  const network = pool.network.name;
  const records = [...view.formerRecords.values()].filter(({ name }) => name === host);
  const blocks = records.length > 0 ? records.flatMap(({ record }) => record.allocation.own) : [view.shared];
  // The pools regard a revoked host as a member until they see its removal record.
  const isKept = !hasNewKey && view.others().some(({ name, record }) => name === host && !isEmpty(record));
  if (!isKept && (!view.hasAllocation || intersect(blocks, view.unowned()).length === 0)) return [];
  const backupHost = records.at(-1)?.record.allocation.backupHosts[0]?.name;
  if (backupHost !== undefined && pool.pool.isAlive(backupHost)) return { network, backupHost };
  const { absent, older } = censusObstacles(pool);
  // With older members, a host takes the addresses over from their last record.
  const waitsFor = (older.length > 0 && records.length > 0 ? [] : [...absent, ...older]).filter(
    (name) => name !== host,
  );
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
  const { peers, replicas, newOwners, allocation: ours } = pool.pool.view;
  const texts = (blocks: readonly Block[]): string[] => blocks.map((block) => pool.blockText(block));
  const replica = replicas.get(host) ?? pool.pool.reclaimable(host);
  if (replica !== undefined) return texts(replica.allocation.own);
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
    return given.done || (given.reason !== 'waiting' && given.reason !== 'not-ready') ? given : undefined;
  }, RECLAIM_MS);
  if (answer?.done === true) return;
  pool.pool.cancelReclaim(host);
  clock.soon();
  throw reclaimRefusal(pool, host, answer);
}
