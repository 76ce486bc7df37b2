/**
 * Measures how close a pool is to its limits, and finds the members that pause its clean-up.
 *
 * The clean-up is a census (proto/ipam/rules/census.ts): every member confirms its ranges, and the addresses
 * that no member owns become free. A census therefore waits for each member that is down.
 */
import { anyHolds, merge, sizeOf, total, without } from '../../../proto/ipam/block.ts';
import { CUT_OFF, hostDown } from '../../platform/base/findings/causes.ts';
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
  const available = Math.max(0, Number(space.count(blocks)) - seen.length);
  const size = Number(sizeOf(view.shared));

  return {
    unavailable: Math.max(0, 1 - available / size),
    unowned: Number(total(view.unowned())),
    record: Math.min(1, view.bytesWith({}) / view.recordMaxBytes),
  };
}

/** The members that cannot answer a census. */
export function absentMembers({ pool }: NetworkPool): string[] {
  const { members, self } = pool.view;
  return [...members.keys.keys()].filter((name) => name !== self && !pool.isAlive(name)).sort();
}

/** The fix, if addresses without an owner wait for a census that cannot run. */
export function pausedHint(networkPool: NetworkPool): string | undefined {
  const { pool } = networkPool;
  const { view } = pool;
  const absent = absentMembers(networkPool);
  if (absent.length === 0) return undefined;
  if (!view.hasAllocation || view.unowned().length === 0) return undefined;

  const steps = [startOrRemove(absent)];
  const removed = [...view.formerRecords.values()].find(({ name }) => pool.reclaimable(name) !== undefined);
  if (removed !== undefined)
    steps.push(
      `To free the addresses of the removed host now, run "overlayd networks reclaim ${removed.name}".`,
    );

  return steps.join(' ');
}

/** The fix if a network has few free addresses or none. */
export function shortageFix(networkPool: NetworkPool): string {
  const { pool, network } = networkPool;
  const owners = pool.view.others().filter(({ record }) => record.allocation.own.length > 0);
  const down = owners.flatMap(({ name }) => (pool.isAlive(name) ? [] : name));
  if (down.length > 0) return startOrRemove(down);

  const { name } = network;
  const { virtualCount } = pool.space;
  const services =
    virtualCount === 0 ? '' : `Services have ${virtualCount} of the addresses as virtual IPs. `;
  const fix = `${services}Remove containers, which "overlayd containers --network ${name}" lists. Or ${recreation(name, 'a larger subnet')}`;
  return pausedHint(networkPool) ?? fix;
}

export function startOrRemove(hosts: readonly string[]): string {
  return `Start ${listedHosts(hosts)}. Only if a host is permanently gone, remove it with "overlayd peers rm ${hostWord(hosts)}".`;
}

/** The argument of a command that applies to one of these hosts. */
export const hostWord = (hosts: readonly string[]): string => (hosts.length === 1 ? hosts[0]! : 'HOST');

const percent = (share: number): string => `${Math.floor(share * 100)} %`;

export function capacityFindings(networkPool: NetworkPool): Finding[] {
  const { pool, network, family } = networkPool;
  const { view } = pool;
  const { unavailable, unowned, record } = capacityOf(networkPool);
  const absent = absentMembers(networkPool);
  const where = `network "${network.name}"`;
  const findings: Finding[] = [];

  // A host without a range has a finding of its own if no donor is up.
  if (unavailable >= WARN_SHARE && view.allocation.own.length > 0)
    findings.push({
      check: 'addresses',
      severity: 'warn',
      what: `${percent(unavailable)} of the IPv${family} addresses of ${where} are in use, or belong to no host that is up`,
      cure: shortageFix(networkPool),
      possibleCauses: [...absent.map(hostDown), ...CUT_OFF],
    });

  const paused = pausedHint(networkPool);
  if (paused !== undefined)
    findings.push({
      check: 'addresses',
      severity: 'info',
      what: `${unowned} IPv${family} addresses of ${where} have no known owner, and their clean-up waits for ${listedHosts(absent)}`,
      cure: paused,
    });

  if (record >= WARN_SHARE)
    findings.push({
      check: 'addresses',
      severity: 'warn',
      what: `the list of this host's IPv${family} ranges in ${where} takes ${percent(record)} of its size limit, with ${view.allocation.own.length} ranges and ${view.allocation.takenOver.length} takeovers`,
      cure: `At the limit, this host cannot give or receive ranges. Takeovers are forgotten only while all members are up. If they are, ${recreation(network.name, 'the same subnet')}`,
    });

  return findings;
}
