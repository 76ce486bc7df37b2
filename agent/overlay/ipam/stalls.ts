/**
 * Names the fix for a pool with leases that stays unusable although the hosts concerned are up. That happens
 * after overlapping failures, when no host can prove which copy of a range is the latest.
 */
import type { Finding } from '../../platform/base/findings/finding.ts';
import { listedHosts } from '../../platform/base/findings/limits.ts';
import { recreation } from '../networks/subnets/route-overlaps.ts';
import type { NetworkPool } from './network-pool.ts';

/** The fix for a host whose backup hosts do not answer. Undefined if one of them is down. */
export function stallFix({ pool, network }: NetworkPool): string | undefined {
  const { view } = pool;
  const names = view.allocation.backupHosts.map(({ name }) => name);
  if (view.closed.members !== undefined || !names.every((name) => pool.isAlive(name))) return undefined;

  const emptied = names.find((name) => view.peers.get(name)?.allocation?.incarnation === 0);
  if (emptied !== undefined && pool.mayReclaimAlone(emptied))
    return `${emptied} has lost its ranges. Start all hosts that are down. If this lasts, run "overlayd networks reclaim ${emptied}" here.`;

  // A new network has a new pool, so this fix ends every stall.
  return `Start all hosts that are down, and run "overlayd doctor" on ${listedHosts(names)}. If this lasts and no host names another fix, ${recreation(network.name, 'the same subnet')} For a network in the configuration, change subnet= on all hosts.`;
}

/** Reports a host that can still allocate, but can commit no transfer to another host. */
export function lostBackupFindings(networkPool: NetworkPool): Finding[] {
  const { pool, network, family } = networkPool;
  const { allocation, peers } = pool.view;
  const lost = allocation.backupHosts.filter(({ name, incarnation }) => {
    const record = peers.get(name)?.allocation;
    return record !== undefined && record.incarnation !== incarnation;
  });
  if (lost.length === 0 || lost.length < allocation.backupHosts.length) return [];

  const cure = stallFix(networkPool);
  if (cure === undefined) return [];
  return [
    {
      check: 'addresses',
      severity: 'warn',
      what: `this host cannot transfer IPv${family} addresses of network "${network.name}": the copy of its ranges on ${listedHosts(lost.map(({ name }) => name))} is lost`,
      cure,
    },
  ];
}
