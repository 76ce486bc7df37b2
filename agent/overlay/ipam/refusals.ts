/** Error messages for refused addresses and takeovers. */
import { anyHolds } from '../../../proto/ipam/block.ts';
import type { ReclaimAnswer } from '../../../proto/ipam/pool/range-pool.ts';
import { OverlaydError } from '../../platform/base/errors.ts';
import { listedHosts } from '../../platform/base/findings/limits.ts';
import { hostWord, pausedHint, shortageFix } from './capacity.ts';
import { awaitingMembers, leaseFix, otherOwners } from './findings.ts';
import type { NetworkPool } from './network-pool.ts';

const REASON_TEXTS = {
  'unknown-pool': 'does not know the network',
  'not-ready': 'is waiting for the records of other members',
  'nothing-free': 'has no free address',
  'backup-host-away': 'cannot transfer addresses while its backup host is unreachable',
  'record-full': 'its range is too fragmented to transfer a part',
  'asker-full': "this host's ranges are too fragmented to receive another",
  'not-mine': 'does not own it',
  'address-taken': 'has it in use',
  'other-lineage': 'has a pool that was created separately',
  unused: 'has refused',
  silent: 'did not answer',
} as const;

export const GATEWAY_HINT =
  'Choose another address. Your own router adds the gateway address itself, which needs the capability NET_ADMIN and the network option host-gateway=false.';

export function refusalOf(
  pool: NetworkPool,
  address: bigint,
  reason: 'used' | 'special' | 'outside',
): OverlaydError {
  const text = pool.text(address);
  const { name, subnet } = pool.network;
  if (reason === 'used' && anyHolds(pool.pool.view.allocation.docker, address))
    return keptForDocker(pool, address, 'this host');
  if (reason === 'used')
    return new OverlaydError(
      'OVL_ADDRESS_TAKEN',
      `${text} of "${name}" is taken: it is in use on this host`,
      {
        hint: 'Choose another address, or omit it to get a free one.',
      },
    );
  const why = reason === 'special' ? 'is the network, broadcast or gateway address of' : 'is not in';
  return new OverlaydError('OVL_ADDRESS_INVALID', `${text} ${why} ${subnet} of network "${name}"`, {
    hint: address === pool.gateway ? GATEWAY_HINT : 'Choose another address.',
    exitCode: 2,
  });
}

/** The address is in the block that Docker's own IPAM on that host allocates from. */
export function keptForDocker(pool: NetworkPool, address: bigint, host: string): OverlaydError {
  return new OverlaydError(
    'OVL_ADDRESS_TAKEN',
    `${pool.text(address)} of "${pool.network.name}" is taken: it is in the --ip-range of Docker on ${host}`,
    {
      hint: 'Choose another address ("overlayd networks ranges" shows these blocks), or omit it to get a free one.',
    },
  );
}

export function takenOn(pool: NetworkPool, address: bigint, host: string): OverlaydError {
  return new OverlaydError(
    'OVL_ADDRESS_TAKEN',
    `${pool.text(address)} of "${pool.network.name}" is taken: it is in use on ${host}`,
    {
      hint: `Choose another address, or omit it to get a free one. To use this one here, first stop its container on ${host}.`,
    },
  );
}

export function reclaimRefusal(
  pool: NetworkPool,
  host: string,
  answer: ReclaimAnswer | undefined,
): OverlaydError {
  const { name } = pool.network;
  if (answer?.done === false && answer.reason === 'alive')
    return new OverlaydError('OVL_RECLAIM_ALIVE', `host "${host}" is still active`, {
      hint: 'Stop overlayd there first.',
    });
  if (answer?.done === false && answer.reason === 'not-our-replica') {
    const { backupHost } = answer;
    return new OverlaydError(
      'OVL_RECLAIM_ELSEWHERE',
      `another host has the copy of the ranges of "${host}" in network "${name}"`,
      {
        hint:
          backupHost === undefined
            ? 'Run this on the other hosts: one of them has the copy.'
            : `Run this on ${backupHost}; if that host is gone too, take over its ranges first.`,
      },
    );
  }
  return new OverlaydError(
    'OVL_RECLAIM_WAITING',
    `the ranges of "${host}" in network "${name}" were not taken over`,
    {
      hint: 'This host waits for other members, or its list of ranges is full. Run "overlayd doctor" here, or this command on another host.',
    },
  );
}

/** Explains why no address, or not this one, could be allocated. */
export function noAddressError(pool: NetworkPool, noun: string, address?: bigint): OverlaydError {
  const what = address === undefined ? noun : `${noun} ${pool.text(address)}`;
  const { name } = pool.network;
  const { view } = pool.pool;
  const awaiting = awaitingMembers(pool, what);
  if (awaiting !== undefined) return awaiting;
  const refusals = [...pool.pool.refusals].map(([host, reason]) => `${host}: ${REASON_TEXTS[reason]}`);
  const isOnlyOwner =
    view.allocation.own.length > 0 && otherOwners(pool).length + view.unowned().length === 0;
  const hasAskedAll =
    refusals.length > 0 || (isOnlyOwner && address === undefined && pool.pool.free() === 0n);
  if (hasAskedAll && [...pool.pool.refusals.values()].every((reason) => reason === 'nothing-free')) {
    return new OverlaydError('OVL_ADDRESSES_EXHAUSTED', `no ${what} is free in network "${name}"`, {
      hint: leaseFix([pool]) ?? shortageFix(pool),
    });
  }
  const asked = refusals.length === 0 ? missingOwners(pool, address) : refusals.join('; ');
  return new OverlaydError('OVL_ADDRESSES_NONE', `no ${what} for network "${name}": ${asked}`, {
    hint: leaseFix([pool]) ?? fixOf(pool, address),
  });
}

/** The reason when this host found nobody to ask for a range. */
function missingOwners(pool: NetworkPool, address: bigint | undefined): string {
  const owner = otherOwners(pool).find(
    ({ record }) => address !== undefined && anyHolds(record.allocation.own, address),
  );
  if (owner !== undefined) return `it belongs to ${owner.name}, which is not reachable`;
  const owners = otherOwners(pool).map(({ name }) => name);
  const names = owners.length === 0 ? '' : ` (${listedHosts(owners)})`;
  return `no host that owns addresses of this network is reachable${names}`;
}

function fixOf(pool: NetworkPool, address: bigint | undefined): string {
  const reasons = [...pool.pool.refusals.values()];
  const isFragmented = reasons.includes('record-full') || reasons.includes('asker-full');
  const down = otherOwners(pool).flatMap(({ name }) => (pool.pool.isAlive(name) ? [] : name));
  // A record also fills up with transfers that silent hosts have yet to confirm.
  if (!isFragmented || reasons.includes('silent'))
    return (
      pausedHint(pool) ??
      `Try again when a host is reachable that "overlayd networks ranges ${pool.network.name}" shows with free addresses.${down.length === 0 ? '' : ` If ${down.length === 1 ? down[0] : 'a host'} is permanently gone, run "overlayd networks reclaim ${hostWord(down)}" to get its addresses in all networks.`}`
    );
  return address === undefined
    ? 'Start the container on a host that "overlayd networks ranges" shows with free addresses, or create a network with a larger subnet.'
    : 'Choose an address from the ranges of this host ("overlayd networks ranges"), or start the container on the host that owns the address.';
}
