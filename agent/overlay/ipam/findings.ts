/** Explains why this host cannot allocate addresses in a network, for errors and for `overlayd doctor`. */
import { isEmpty } from '../../../proto/ipam/allocation.ts';
import type { Owned } from '../../../proto/ipam/allocation.ts';
import { CUT_OFF, hostDown } from '../../platform/base/findings/causes.ts';
import { OverlaydError } from '../../platform/base/errors.ts';
import type { Finding } from '../../platform/base/findings/finding.ts';
import { listed, listedHosts } from '../../platform/base/findings/limits.ts';
import type { NetworkPool } from './network-pool.ts';
import { hostWord, startOrRemove } from './capacity.ts';

/**
 * The error for a host that waits for the records of other members. Without them it cannot create the pool,
 * or use ranges that it has stored with a lease. `what` names the request, such as "address".
 */
export function awaitingMembers(pool: NetworkPool, what: string): OverlaydError | undefined {
  const awaited = awaitedBy(pool);
  if (awaited.length === 0) return undefined;

  const { name } = pool.network;
  const hosts = listedHosts(awaited);
  const down = awaited.filter((host) => !pool.pool.isAlive(host));
  const hint = leaseFix([pool]) ?? startOrRemove(down.length > 0 ? down : awaited);
  if (pool.pool.view.hasAllocation)
    return new OverlaydError(
      'OVL_ADDRESSES_UNCONFIRMED',
      `no ${what} for network "${name}": this host waits for ${hosts}, which may have taken its ranges over before the upgrade`,
      { hint },
    );
  return new OverlaydError(
    'OVL_ADDRESSES_NONE',
    `no ${what} for network "${name}": this host has no ranges, and waits for ${hosts}, which may own some`,
    { hint },
  );
}

const awaitedBy = ({ pool }: NetworkPool): string[] =>
  pool.view.unconfirmedBy.length > 0 ? pool.view.silentMembers() : pool.awaited;

const hostsWithLease = (pools: readonly NetworkPool[]): Set<string> =>
  new Set(pools.flatMap(({ pool }) => pool.hostsWithLease));

/** Until 0.10.0: the fix for hosts of 0.8.0 that lease their ranges. Undefined if none of them is up. */
export function leaseFix(pools: readonly NetworkPool[]): string | undefined {
  const hosts = hostsWithLease(pools);
  return hosts.size === 0
    ? undefined
    : `Stop overlayd on ${listedHosts(hosts)}, upgrade it, and start it again.`;
}

/** Until 0.10.0: reports the hosts of 0.8.0 that lease their ranges. */
export function leaseFindings(pools: readonly NetworkPool[]): Finding[] {
  const cure = leaseFix(pools);
  if (cure === undefined) return [];
  const hosts = listedHosts(hostsWithLease(pools));
  const what = `new containers may get no address: this version cannot share a subnet with the address leases of ${hosts}`;
  return [{ check: 'addresses', severity: 'error', what, cure }];
}

export function addressFindings(pool: NetworkPool, alive: ReadonlySet<string>): Finding[] {
  const { view } = pool.pool;
  const what = `IPv${pool.family} address`;
  const down = awaitedBy(pool).filter((name) => !alive.has(name));
  if (down.length > 0) {
    const { message, hint = '' } = awaitingMembers(pool, what)!;
    return [
      {
        check: 'addresses',
        severity: view.hasAllocation ? 'error' : 'warn',
        what: `new containers get ${message}`,
        cure: hint,
        possibleCauses: causesOf(down),
      },
    ];
  }
  return !view.hasAllocation || isEmpty(view.record()) ? donorFindings(pool, what, alive) : [];
}

const causesOf = (missing: Iterable<string>): string[] => [...CUT_OFF, ...Array.from(missing, hostDown)];

/**
 * Reports the containers of this host whose addresses another host has taken over, and may allocate again.
 */
export function reclaimedFindings(pool: NetworkPool, ownIps: () => readonly string[]): Finding[] {
  if (pool.reclaimed.size === 0) return [];
  const reclaimed = new Set(Array.from(pool.reclaimed, (address) => pool.text(address)));
  // A container may have ended while the daemon was down, and so never released its address.
  const addresses = listed(ownIps().filter((ip) => reclaimed.has(ip)));
  if (addresses === '') return [];
  return [
    {
      check: 'addresses',
      severity: 'warn',
      what: `containers of this host use addresses in network "${pool.network.name}" that belong to another host now: ${addresses}`,
      cure: `Start the hosts that are down, so that this host can get the addresses back. Or restart these containers, so that they get new addresses. "overlayd containers --network ${pool.network.name}" shows their names.`,
    },
  ];
}

/** The other hosts that are known to have ranges. */
export function otherOwners({ pool: { view } }: NetworkPool): Owned[] {
  return [...view.peers].flatMap(([name, { allocation: record }]) =>
    record === undefined ||
    record.incarnation === 0 ||
    isEmpty(record) ||
    view.newOwners.has(record.incarnation)
      ? []
      : { name, record },
  );
}

/**
 * A host without a range needs a live owner, and a backup host of that owner must be up to record the
 * transfer.
 */
function donorFindings(pool: NetworkPool, what: string, alive: ReadonlySet<string>): Finding[] {
  const down = new Set<string>();
  for (const { name: owner, record } of otherOwners(pool)) {
    const backupHosts = record.allocation.backupHosts.map(({ name }) => name);
    if (!alive.has(owner)) down.add(owner);
    else if (backupHosts.every((name) => alive.has(name))) return [];
    else for (const name of backupHosts) down.add(name);
  }
  if (down.size === 0) return [];
  const hosts = listedHosts(down);
  return [
    {
      check: 'addresses',
      severity: 'warn',
      what: `new containers get no ${what} in network "${pool.network.name}": this host has no range yet, and cannot get one without ${hosts}`,
      cure: `Bring ${hosts} back. If a host is permanently gone, run "overlayd networks reclaim ${hostWord([...down])}" here.`,
      possibleCauses: causesOf(down),
    },
  ];
}
