/** Error messages for refused addresses and takeovers. */
import { anyHolds } from '../../../proto/ipam/block.ts';
import type { ReclaimAnswer } from '../../../proto/ipam/range-pool.ts';
import { OverlaydError } from '../../platform/base/errors.ts';
import type { NetworkPool } from './network-pool.ts';

export function refusalOf(
  pool: NetworkPool,
  address: bigint,
  reason: 'used' | 'special' | 'outside',
): OverlaydError {
  const text = pool.text(address);
  const { name, subnet } = pool.network;
  if (reason === 'used' && anyHolds(pool.pool.holding.allocation.docker, address))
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
    hint: 'Choose another address.',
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
      hint: 'Stop overlayd there first and wait ten seconds.',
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
      hint: "The host with the second copy, or this host's own backup host, has not answered. Bring it back, or wait for --range-lease.",
    },
  );
}
