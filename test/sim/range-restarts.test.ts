/**
 * With one other host down, a restarted host still allocates addresses. The cluster checks after every step
 * that no address has two owners, and at every allocation that the address is in use nowhere else.
 */
import t from 'tap';
import { RESUME_AFTER_MS } from '../../proto/ipam/leases/resumption.ts';
import { parseBlock } from '../../proto/ipam/block.ts';
import { testSeed } from '../seed.ts';
import { DAY_MS, cluster, settle, takeInTime } from '../proto/ipam/pool-cluster.ts';
import type { RangeCluster, RangeHost } from './range-cluster.ts';

const SUBNET = parseBlock('10.9.0.0/22')!.block;

/** A cluster in which the first `owners` hosts have a range. */
function running(hosts: number, owners = hosts, seed = testSeed()): RangeCluster {
  const made = cluster(hosts, { subnet: SUBNET, seed });
  for (const host of made.hosts.slice(0, owners)) {
    takeInTime(made, host);
    settle(made);
  }
  return made;
}

function restart(made: RangeCluster, host: RangeHost, downMs = 0): void {
  made.crash(host, true);
  settle(made, downMs);
  made.start(host);
  settle(made, 2 * RESUME_AFTER_MS);
}

const backupOf = (made: RangeCluster, { pool }: RangeHost): RangeHost =>
  made.host(pool!.view.allocation.backupHosts[0]!.name);
const obstacle = (made: RangeCluster, host: RangeHost): string | undefined =>
  host.pool!.obstacle(made.clock(host))?.reason;

/** The host stops, its backup host reclaims its range, and then the backup host fails. */
function reclaimAndFail(made: RangeCluster, host: RangeHost): RangeHost {
  const backup = backupOf(made, host);
  made.crash(host, true);
  settle(made, 11_000);
  if (!backup.pool!.reclaim(made.clock(backup), host.name).done) throw new Error('reclaim was refused');
  settle(made);
  for (let i = 0; i < 100; i++) made.take(backup);
  made.crash(backup, true);
  return backup;
}

void t.test('every host allocates after a restart, whichever other host is down', (test) => {
  for (const [hosts, owners] of [
    [2, 2],
    [3, 2],
    [3, 3],
    [5, 5],
  ] as const)
    for (let down = 0; down < hosts; down++) {
      const made = running(hosts, owners, testSeed() + down);
      const dead = made.hosts[down]!;
      const others = made.hosts.slice(0, owners).filter((host) => host !== dead);
      made.crash(dead, true);
      const allocate = (): boolean[] => others.map((host) => made.take(host));
      const what = `${hosts} hosts, ${owners} with a range, ${dead.name} is down`;
      for (const host of others) restart(made, host, 60_000);
      test.notOk(allocate().includes(false), `${what}: restarts in turn`);
      for (const host of made.hosts) made.crash(host, true);
      made.run(DAY_MS / 4);
      for (const host of made.hosts) if (host !== dead) made.start(host);
      settle(made, 2 * RESUME_AFTER_MS);
      test.notOk(allocate().includes(false), `${what}: a power cut`);
      made.start(dead);
      settle(made);
      test.ok(
        others.every((host) => host.pool!.view.isValid(made.clock(host))),
        `${what}: it returns`,
      );
      test.equal(made.events.get('lost'), undefined);
    }
  test.end();
});

void t.test('restarts do not extend the lease, so a backup host behind a partition can take over', (test) => {
  const made = running(2);
  const host = made.hosts[1]!;
  made.partition((each) => Number(each === host));
  const allocates = Array.from({ length: 4 }, () => {
    restart(made, host, DAY_MS * 0.3);
    return made.take(host);
  });
  test.same(allocates, [true, true, true, false]);
  test.equal(obstacle(made, host), 'no-lease');
  test.equal(made.events.get('took-over'), 1);
  test.end();
});

void t.test('the creator of two hosts allocates after a restart, however long the other was down', (test) => {
  const made = running(2);
  const [creator, other] = made.hosts as [RangeHost, RangeHost];
  made.crash(other, true);
  for (const days of [0.9, 3]) {
    settle(made, days * DAY_MS);
    restart(made, creator, DAY_MS / 2);
    test.ok(made.take(creator), `after ${days} days`);
  }
  test.end();
});

void t.test('a reclaimed host that returns learns of it from a witness', (test) => {
  for (const owners of [2, 3]) {
    const made = running(3, owners);
    const [host, witness] = [made.hosts[1]!, made.hosts[2]!];
    const backup = reclaimAndFail(made, host);
    // The records of a dead host are dropped after a while.
    for (const [id, { owner }] of witness.store) if (owner === backup.name) witness.store.delete(id);
    // A backup host of the dead one has the takeover on disk.
    if (owners === 3) restart(made, witness);
    made.partition((each) => Number(each === host));
    restart(made, host);
    test.notOk(made.take(host), 'it allocates nothing alone');
    test.equal(obstacle(made, host), 'no-witness');
    made.partition(() => 0);
    settle(made, 2 * RESUME_AFTER_MS);
    test.same(host.pool!.usable(made.clock(host)), [], 'or after the witness has answered');
    test.equal(host.disk!.saved.lease, undefined, 'and its lease is gone for later runs');
  }
  test.end();
});

void t.test('without a witness, reclaimed addresses are the last to be allocated', (test) => {
  const made = running(2);
  const host = made.hosts[1]!;
  const backup = reclaimAndFail(made, host);
  restart(made, backup);
  for (let i = 0; i < 100; i++) made.take(backup);
  made.crash(backup, true);
  restart(made, host);
  test.equal(backup.inUse.size, 201);
  for (let i = 0; i < 200; i++) made.take(host);
  test.equal(host.inUse.size, 200, 'no address was allocated on both hosts');
  test.end();
});

void t.test('a clock that has gone back does not resume the lease', (test) => {
  const made = running(2);
  const [creator, host] = made.hosts as [RangeHost, RangeHost];
  settle(made, DAY_MS);
  made.crash(creator, true);
  host.wallOffsetMs = -DAY_MS;
  restart(made, host);
  test.notOk(made.take(host));
  test.equal(obstacle(made, host), 'clock');
  host.wallOffsetMs = 0;
  host.pool!.invalidateLease(made.clock(host));
  settle(made, 2 * RESUME_AFTER_MS);
  test.ok(made.take(host), 'until it is corrected');
  test.end();
});

void t.test('a state directory from before a transfer does not resume the lease', (test) => {
  const made = running(3);
  const [creator, host, other] = made.hosts as [RangeHost, RangeHost, RangeHost];
  const { disk } = host;
  const [block] = host.pool!.view.allocation.own;
  test.ok(takeInTime(made, other, 5_000, block!.base + 40n));
  settle(made);
  made.crash(creator, true);
  made.crash(host, true);
  host.disk = disk;
  restart(made, host);
  test.notOk(made.take(host));
  test.equal(obstacle(made, host), 'overlap');
  test.end();
});
