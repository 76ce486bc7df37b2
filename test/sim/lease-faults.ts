/**
 * Random histories of a pool with leases: crashes with and without the disk, partitions for about a lease,
 * late and lost records, and takeovers by an operator. The cluster checks after each step that no address has
 * two owners.
 */
import { parseBlock, without } from '../../proto/ipam/block.ts';
import { SeededRng, below } from '../../proto/rng.ts';
import { RangeCluster, stateOf } from './range-cluster.ts';
import type { RangeHost } from './range-cluster.ts';

export const LEASE_MS = 60_000;
const STEPS = 28;
export const SUBNET = parseBlock('10.9.0.0/26')!.block;
/** Little enough for records to get full of pieces. */
const CRAMPED_BYTES = 215;

export interface History {
  readonly seed: number;
  readonly hosts: number;
  readonly isCramped?: boolean;
  readonly losesDisks?: boolean;
}

export function drawHistory(seed: number): History {
  const rng = new SeededRng(seed).fork('history');
  return { seed, hosts: 2 + below(rng, 4), isCramped: below(rng, 5) === 0, losesDisks: below(rng, 3) === 0 };
}

export function clusterOf({ seed, hosts, isCramped = false }: History): RangeCluster {
  return new RangeCluster(seed, hosts, {
    subnet: SUBNET,
    leaseMs: LEASE_MS,
    ...(isCramped && { recordMaxBytes: CRAMPED_BYTES }),
  });
}

/** Returns true if an operator has requested a takeover. */
export function playFaults(cluster: RangeCluster, { losesDisks = false }: History): boolean {
  const dice = (bound: number): number => cluster.dice(bound);
  const any = (): RangeHost => cluster.hosts[dice(cluster.hosts.length)]!;
  let wasReclaimed = false;
  const [first] = cluster.hosts;
  for (const host of cluster.hosts) cluster.start(host);
  cluster.isStale = true;
  first!.pool!.create(cluster.clock(first!));
  for (const host of cluster.hosts) cluster.pump(host);
  for (let step = 0; step < STEPS; step++) {
    const host = any();
    switch (dice(20)) {
      case 0:
        cluster.crash(host, !losesDisks || dice(3) > 0, dice(2) > 0);
        break;
      case 1:
      case 2:
        cluster.start(host);
        break;
      case 3:
        cluster.partition(() => dice(2));
        break;
      case 4:
        cluster.partition(() => 0);
        break;
      case 5:
        cluster.loss = dice(2) * 0.3;
        cluster.delayMs = 1 + dice(20_000);
        break;
      case 6:
        cluster.crashIn = [0, 30, 8][dice(3)]!;
        break;
      case 7:
        wasReclaimed = reclaim(cluster, host, any()) || wasReclaimed;
        break;
      case 8:
        cluster.release(host);
        break;
      case 9:
        cluster.run(dice(LEASE_MS * 2));
        break;
      case 10:
        cutOff(cluster, dice(2) === 0 ? host : (rootOf(cluster) ?? host), any(), losesDisks);
        break;
      case 11:
      case 12:
        wish(cluster, host);
        break;
      case 13:
      case 14:
        giveUnasked(cluster, host, any());
        break;
      default:
        for (let i = dice(24); i >= 0; i--) cluster.take(host);
    }
    cluster.sync(any(), any());
    cluster.reportAlive(any());
    cluster.run(dice(2_000));
  }
  return wasReclaimed;
}

/** For certain addresses, whoever has them; later for any again. */
function wish(cluster: RangeCluster, host: RangeHost): void {
  for (let i = cluster.dice(6); i >= 0; i--) {
    cluster.take(host, SUBNET.base + BigInt(cluster.dice(64)));
    cluster.run(cluster.dice(400));
  }
  if (cluster.dice(2) === 0) host.pool?.stopAsking();
}

/** As if the other had asked when it still had room, as the giver knows it. */
function giveUnasked(cluster: RangeCluster, host: RangeHost, to: RangeHost): void {
  const { pool } = host;
  const theirs = pool?.view.peers.get(to.name)?.allocation;
  if (pool === undefined || theirs === undefined || !pool.view.sharesLineage(theirs)) return;
  const { view, space } = pool;
  const [piece] = space.toGive(pool.usable(cluster.clock(host)));
  if (piece === undefined) return;
  const { incarnation, session } = theirs;
  const transfer = {
    id: stateOf(view).random(),
    block: piece,
    to: to.name,
    incarnation,
    session,
    isFirst: false,
  };
  stateOf(view).change({
    own: without(view.allocation.own, [piece]),
    transfers: [...view.allocation.transfers, transfer],
  });
}

/** By an operator who knows that the host is down, or has lost its disk. */
function reclaim(cluster: RangeCluster, host: RangeHost, by: RangeHost): boolean {
  if (by.pool === undefined || by === host) return false;
  const isGone = host.pool === undefined || !host.pool.view.hasAllocation;
  // His word alone, when there is no second copy: only if nobody else can have had to do with it, and it
  // never comes back.
  const isWordAlone = by.pool.view.backupHostsAre(host.name);
  if (!isGone || (isWordAlone && cluster.hosts.length > 2)) return false;
  if (isWordAlone) cluster.wipe(host);
  // Partitions can hide the takeover from the host, so it must not return within its lease. See
  // range-restarts.test.ts for a return.
  else cluster.expireLease(host);
  by.pool.reclaim(cluster.clock(by), host.name);
  cluster.pump(by);
  return true;
}

const rootOf = ({ hosts }: RangeCluster): RangeHost | undefined =>
  hosts.find(({ pool }) => pool?.view.allocation.isRoot === true);

/**
 * A host is away for about a lease: cut off, or down. Then it comes together with one that was just started,
 * which is apart from the others, or it comes back to all of them just after one was killed.
 */
function cutOff(cluster: RangeCluster, away: RangeHost, other: RangeHost, losesDisks: boolean): void {
  const side = (...names: string[]): void => {
    cluster.partition(({ name }) => Number(names.includes(name)));
    for (const host of cluster.hosts) cluster.reportAlive(host);
  };
  side(away.name);
  if (cluster.dice(2) === 0) cluster.crash(away, true);
  cluster.run(LEASE_MS + cluster.dice(LEASE_MS / 4));
  for (let i = 0; i < 8; i++) cluster.take(other);
  if (other.pool !== undefined) cluster.crash(other, !losesDisks || cluster.dice(3) > 0, true);
  if (cluster.dice(2) === 0) side(away.name, other.name);
  else side();
  cluster.start(other);
  cluster.start(away);
  for (let i = 0; i < 3; i++) {
    for (const [from, to] of [
      [away, other],
      [other, away],
    ] as const)
      cluster.sync(from, to);
    cluster.run(cluster.dice(LEASE_MS / 8));
  }
  for (let i = 0; i < 8; i++) for (const host of [away, other]) cluster.take(host);
}
