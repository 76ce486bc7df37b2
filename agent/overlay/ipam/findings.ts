/** Explains why this host cannot allocate addresses in a network, for errors and for `overlayd doctor`. */
import { isEmpty } from '../../../proto/ipam/allocation.ts';
import type { Owned } from '../../../proto/ipam/allocation.ts';
import type { Obstacle } from '../../../proto/ipam/leases/resumption.ts';
import { CUT_OFF, CAUSE, hostDown } from '../../platform/base/findings/causes.ts';
import { OverlaydError } from '../../platform/base/errors.ts';
import type { Finding } from '../../platform/base/findings/finding.ts';
import { listed, listedHosts } from '../../platform/base/findings/limits.ts';
import type { NetworkPool } from './network-pool.ts';
import { hostWord, startOrRemove } from './capacity.ts';
import { lostBackupFindings, stallFix } from './stalls.ts';

/**
 * The error for a host whose backup hosts have not confirmed its ranges. `what` names the request, such as
 * "address".
 */
export function unconfirmed(pool: NetworkPool, now: number, what: string): OverlaydError {
  const { view } = pool.pool;
  const names = view.allocation.backupHosts.map(({ name }) => name);
  const backupHosts = names.join(', ');
  const obstacle = pool.pool.obstacle(now);
  const why =
    obstacle === undefined
      ? `this host cannot get further addresses while its backup host ${backupHosts} does not answer`
      : `this host's range may have been taken over by ${backupHosts}, which has not answered yet`;
  const [cause, fix] = obstacle === undefined ? ['', ''] : explain(obstacle);
  const bringBack = `Bring ${backupHosts} back. If that host is permanently gone, take over its addresses with "overlayd networks reclaim ${hostWord(names)}".`;
  return new OverlaydError(
    'OVL_ADDRESSES_UNCONFIRMED',
    `no ${what} in network "${pool.network.name}": ${why}${cause}`,
    {
      hint: `${fix}${stallFix(pool) ?? bringBack}`,
    },
  );
}

/** The error for a host that may create the pool, but lacks the evidence that none exists. */
export function awaitingMembers({ pool, network }: NetworkPool, what: string): OverlaydError {
  const hosts = listedHosts(pool.awaited);
  return new OverlaydError(
    'OVL_ADDRESSES_NONE',
    `no ${what} for network "${network.name}": this host has no ranges, and waits for ${hosts}, which may own some`,
    { hint: startOrRemove(pool.awaited) },
  );
}

function explain(obstacle: Obstacle): [cause: string, fix: string] {
  switch (obstacle.reason) {
    case 'no-lease':
      return [', and this host has no valid lease (see the setting "range-lease")', ''];
    case 'clock':
      return [", and this host's clock has gone back since the lease was saved", 'Correct the clock. Or: '];
    case 'no-witness':
      return [', and no other host is reachable to confirm the range', 'Make any other host reachable. Or: '];
    case 'unanswered':
      return [
        `, and ${obstacle.host} has not confirmed the range`,
        `Run "overlayd doctor" on ${obstacle.host}. Or: `,
      ];
    case 'overlap':
      return [`, and ${obstacle.host} owns a part of the range`, ''];
    default:
      return ['', ''];
  }
}

export function addressFindings(pool: NetworkPool, now: number, alive: ReadonlySet<string>): Finding[] {
  const { view } = pool.pool;
  const what = `IPv${pool.family} address`;
  const { awaited } = pool.pool;
  if (awaited.some((name) => !alive.has(name))) {
    const { message, hint = '' } = awaitingMembers(pool, what);
    const possibleCauses = causesOf(awaited);
    return [
      {
        check: 'addresses',
        severity: 'warn',
        what: `new containers get ${message}`,
        cure: hint,
        possibleCauses,
      },
    ];
  }
  if (!view.hasAllocation || isEmpty(view.record())) return donorFindings(pool, what, alive);
  if (view.closed.isLeaseless) return [];
  if (view.isValid(now) || now < view.lease.resumedUntilMs) return lostBackupFindings(pool);
  if (pool.pool.obstacle(now)?.reason === 'starting') return [];
  const { message, hint = '' } = unconfirmed(pool, now, what);
  const backupHosts = view.allocation.backupHosts.map(({ name }) => name);
  const possibleCauses = pool.pool.obstacle(now)?.reason === 'clock' ? [] : causesOf(backupHosts);
  return [
    {
      check: 'addresses',
      severity: 'error',
      what: `new containers get ${message}`,
      cure: hint,
      possibleCauses,
    },
  ];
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
      cure: `${pool.pool.view.closed.isLeaseless ? 'Start the hosts that are down, so that this host can get the addresses back. Or restart' : 'Restart'} these containers, so that they get new addresses. "overlayd containers --network ${pool.network.name}" shows their names.`,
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
 * A host without a range needs a live owner, and that owner needs a live backup host to record the transfer.
 */
function donorFindings(pool: NetworkPool, what: string, alive: ReadonlySet<string>): Finding[] {
  const { self } = pool.pool.view;
  const down = new Set<string>();
  for (const { name: owner, record } of otherOwners(pool)) {
    const backupHosts = record.allocation.backupHosts.map(({ name }) => name);
    if (!alive.has(owner)) down.add(owner);
    else if (backupHosts.length === 0 || backupHosts.some((name) => name !== self && alive.has(name)))
      return [];
    else for (const name of backupHosts) down.add(name);
  }
  if (down.delete(self) && down.size === 0) {
    return [
      {
        check: 'addresses',
        severity: 'warn',
        what: `new containers get no ${what} in network "${pool.network.name}": the ranges from before this host's reinstallation have been neither restored nor taken over`,
        cure: `Start the hosts that are down, or remove them with "overlayd peers rm HOST". If none is down, run "overlayd networks reclaim ${self}" on another host.`,
        possibleCauses: [...CUT_OFF, CAUSE.anyHostDown],
      },
    ];
  }
  if (down.size === 0) return [];
  const hosts = listedHosts(down);
  return [
    {
      check: 'addresses',
      severity: 'warn',
      what: `new containers get no ${what} in network "${pool.network.name}": this host has no range yet, and cannot get one without ${hosts}`,
      cure: `Bring ${hosts} back. If a host is permanently gone, run "overlayd networks reclaim ${hostWord([...down])}" ${pool.pool.view.closed.isLeaseless ? 'here' : 'on its backup host ("overlayd networks ranges")'}.`,
      possibleCauses: causesOf(down),
    },
  ];
}
