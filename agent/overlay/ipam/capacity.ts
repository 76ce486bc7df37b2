/** Measures how close a pool is to its limits, and finds the members that pause its clean-up. */
import { anyHolds, merge, sizeOf, total, without } from '../../../proto/ipam/block.ts';
import { hostDown } from '../../platform/base/findings/causes.ts';
import type { Finding } from '../../platform/base/findings/finding.ts';
import { WARN_SHARE, listedHosts } from '../../platform/base/findings/limits.ts';
import { recreation } from '../networks/subnets/route-overlaps.ts';
import type { NetworkPool } from './network-pool.ts';

export interface Capacity {
  /** The share of the ranges that no live host can allocate from. */
  readonly unavailable: number;
  /** The number of addresses that no known record claims. */
  readonly unowned: number;
  /** The share of its size limit that this host's record takes. */
  readonly record: number;
}

export function capacityOf({ pool }: NetworkPool): Capacity {
  const { view, space } = pool;
  if (!view.hasAllocation) return { unavailable: 0, unowned: 0, record: 0 };
  const live = view.owners().filter(({ name }) => name === view.self || pool.isAlive(name));
  const blocks = merge(
    live.flatMap(({ record: { allocation } }) => without(allocation.own, allocation.docker)),
  );
  const seen = [...space.seen].filter((address) => anyHolds(blocks, address));
  return {
    unavailable: Math.max(
      0,
      1 - Math.max(0, Number(space.count(blocks)) - seen.length) / Number(sizeOf(view.shared)),
    ),
    unowned: Number(total(view.unowned())),
    record: Math.min(1, view.bytesWith({}) / view.recordMaxBytes),
  };
}

/** The members that cannot answer a census. */
export function censusObstacles({ pool }: NetworkPool): { absent: string[]; older: string[] } {
  const { closed, self } = pool.view;
  const others = [...(closed.members?.keys.keys() ?? [])].filter((name) => name !== self).sort();
  const older = new Set(pool.view.olderHosts());
  return {
    absent: others.filter((name) => !pool.isAlive(name) && !older.has(name)),
    older: others.filter((name) => older.has(name)),
  };
}

/** The fix, if addresses without an owner wait for a census that cannot run. */
export function pausedHint(pool: NetworkPool): string | undefined {
  const { view } = pool.pool;
  const { absent, older } = censusObstacles(pool);
  if (absent.length + older.length === 0 || !view.hasAllocation || view.unowned().length === 0)
    return undefined;
  const removed = [...view.formerRecords.values()].find(
    ({ name }) => pool.pool.reclaimable(name) !== undefined,
  );
  return [
    absent.length > 0 && startOrRemove(absent),
    older.length > 0 &&
      `Upgrade ${listedHosts(older)} to 0.4.0 or newer, and do not use the setting "range-lease" there.`,
    removed &&
      `To free the addresses of the removed host now, run "overlayd networks reclaim ${removed.name}".`,
  ]
    .filter(Boolean)
    .join(' ');
}

/** The fix if a network has few free addresses or none. */
export function shortageFix(pool: NetworkPool): string {
  const owners = pool.pool.view.others().filter(({ record }) => record.allocation.own.length > 0);
  const down = owners.flatMap(({ name }) => (pool.pool.isAlive(name) ? [] : name));
  if (down.length > 0) return startOrRemove(down);
  const { name } = pool.network;
  const fix = `Remove containers, which "overlayd containers --network ${name}" lists. Or ${recreation(name, 'a larger subnet')}`;
  return pausedHint(pool) ?? fix;
}

export function startOrRemove(hosts: readonly string[]): string {
  return `Start ${listedHosts(hosts)}. Only if a host is permanently gone, remove it with "overlayd peers rm ${hostWord(hosts)}".`;
}

/** The argument of a command that applies to one of these hosts. */
export const hostWord = (hosts: readonly string[]): string => (hosts.length === 1 ? hosts[0]! : 'HOST');

export function capacityFindings(pool: NetworkPool): Finding[] {
  const { view, space } = pool.pool;
  const { unavailable, unowned, record } = capacityOf(pool);
  const where = `network "${pool.network.name}"`;
  const { absent, older } = censusObstacles(pool);
  const paused = pausedHint(pool);
  const findings: Finding[] = [];
  const percent = (share: number): string => `${Math.floor(share * 100)} %`;
  // With leases, the ranges of a host that is down return by themselves.
  const isLow = view.closed.members ? unavailable >= WARN_SHARE : unavailable === 1 && space.used.size > 0;
  // A host without a range has a finding of its own if no donor is up.
  if (isLow && view.allocation.own.length > 0)
    findings.push({
      check: 'addresses',
      severity: 'warn',
      what: `${percent(unavailable)} of the IPv${pool.family} addresses of ${where} are in use, or belong to no host that is up`,
      cure: shortageFix(pool),
      possibleCauses: absent.map(hostDown),
    });
  if (paused !== undefined)
    findings.push({
      check: 'addresses',
      severity: 'info',
      what: `${unowned} IPv${pool.family} addresses of ${where} have no known owner, and their clean-up waits for ${listedHosts([...absent, ...older])}`,
      cure: paused,
    });
  if (record >= WARN_SHARE)
    findings.push({
      check: 'addresses',
      severity: 'warn',
      what: `the list of this host's IPv${pool.family} ranges in ${where} takes ${percent(record)} of its size limit, with ${view.allocation.own.length} ranges and ${view.allocation.takenOver.length} takeovers`,
      cure: `At the limit, this host cannot give or receive ranges. Takeovers are forgotten only in a closed cluster whose members are all up and upgraded, without the setting "range-lease". Otherwise ${recreation(pool.network.name, 'the same subnet')}`,
    });
  return findings;
}
