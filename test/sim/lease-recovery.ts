/**
 * Ends all faults of a history (lease-faults.ts), and checks that every host gets an address again. If one
 * does not, an operator types the commands that the daemon's doctor prints, the least disruptive first.
 */
import { capacityFindings } from '../../agent/overlay/ipam/capacity.ts';
import { addressFindings } from '../../agent/overlay/ipam/findings.ts';
import type { NetworkPool } from '../../agent/overlay/ipam/network-pool.ts';
import { anyHolds, endOf } from '../../proto/ipam/block.ts';
import { LEASE_MS, SUBNET } from './lease-faults.ts';
import type { RangeCluster, RangeHost } from './range-cluster.ts';

/** What it took until every host got an address. */
export type Recovery = 'nothing' | 'reclaim' | 'recreation';

const CREATOR = 'h1';
const RECLAIM = /"overlayd networks reclaim (h\d+)" (here|on another host)/;
const RECREATION = '"overlayd networks rm blue", and create it again';

export function endFaults(cluster: RangeCluster): void {
  Object.assign(cluster, { loss: 0, delayMs: 5, crashIn: 0, isStale: false });
  cluster.partition(() => 0);
  // The creator of a network creates its pool again if no host has a range left.
  if (cluster.hosts.every(({ disk }) => (disk?.saved.incarnation ?? 0) === 0)) {
    cluster.crash(cluster.host(CREATOR), true);
    Object.assign(cluster.options, { soleCreator: CREATOR });
  }
  for (const host of cluster.hosts) cluster.start(host);
  settle(cluster, 5);
}

function settle(cluster: RangeCluster, leases: number): void {
  for (let round = 0; round < 3 * leases; round++) {
    for (const host of cluster.hosts) {
      cluster.dropEarlierAnswers(host);
      cluster.reportAlive(host);
      for (const other of cluster.hosts) cluster.sync(host, other);
    }
    cluster.run(LEASE_MS / 3);
  }
}

/** Counts the addresses without a single owner. A first block has none if its donor was gone too early. */
export function lostAddresses(cluster: RangeCluster): number {
  const firstBlocks = cluster.hosts
    .flatMap(({ pool }) => pool!.view.allocation.transfers)
    .flatMap(({ block, isFirst }) => (isFirst ? block : []));
  let lost = 0;
  for (let address = SUBNET.base; address < endOf(SUBNET); address++) {
    const owners = cluster.ownedBy(address).length;
    if (owners > 1 || (owners === 0 && !anyHolds(firstBlocks, address))) lost++;
  }
  return lost;
}

/** Throws if a host gets no address, and no fix of a doctor changes that. */
export function recover(cluster: RangeCluster): Recovery {
  if (stalledHosts(cluster).length === 0) return 'nothing';

  for (const host of cluster.hosts) typeReclaim(cluster, host);
  if (stalledHosts(cluster).length === 0) return 'reclaim';

  if (cluster.hosts.some((host) => fixesOf(cluster, host).includes(RECREATION))) recreate(cluster);
  const stalled = stalledHosts(cluster).map(({ name, pool }) => `${name} (${[...pool!.refusals].join(' ')})`);
  if (stalled.length === 0) return 'recreation';
  throw new Error(`no address for ${stalled.join(', ')}, and no fix\n${cluster.describe()}`);
}

/** Removes all containers, and starts one on each host. */
function stalledHosts(cluster: RangeCluster): RangeHost[] {
  for (const host of cluster.hosts) {
    host.pool!.stopAsking();
    while (host.inUse.size > 0) cluster.release(host);
  }
  return cluster.hosts.filter((host) => {
    for (let waitedMs = 0; waitedMs <= 20_000; waitedMs += 500) {
      if (cluster.take(host)) return false;
      cluster.run(500);
    }
    return true;
  });
}

function fixesOf(cluster: RangeCluster, host: RangeHost): string {
  const pool = { pool: host.pool, network: { name: 'blue' }, family: 4 } as NetworkPool;
  const alive = new Set(cluster.hosts.map(({ name }) => name));
  const findings = [...addressFindings(pool, cluster.clock(host), alive), ...capacityFindings(pool)];
  return findings.map(({ cure }) => cure).join('\n');
}

function typeReclaim(cluster: RangeCluster, host: RangeHost): void {
  const [, name, where] = RECLAIM.exec(fixesOf(cluster, host)) ?? [];
  if (name === undefined) return;

  for (const by of where === 'here' ? [host] : cluster.hosts.filter((each) => each !== host)) {
    cluster.note(`${by.name} reclaims ${name}`);
    by.pool!.reclaim(cluster.clock(by), name);
    cluster.pump(by);
    cluster.run(15_000);
    by.pool!.cancelReclaim(name);
  }
  settle(cluster, 2);
}

/** The new network has another ID, so its pool shares no file and no record with the old one. */
function recreate(cluster: RangeCluster): void {
  for (const host of cluster.hosts) cluster.wipe(host);
  cluster.run(LEASE_MS);
  Object.assign(cluster.options, { soleCreator: CREATOR });
  for (const host of cluster.hosts) cluster.start(host);
  settle(cluster, 1);
}
