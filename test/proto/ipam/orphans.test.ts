/**
 * Hosts that are removed together with the hosts that keep their replicas. The simulation checks that no
 * address has two owners.
 */
import t from 'tap';
import { anyHolds, total } from '../../../proto/ipam/block.ts';
import type { RangeCluster, RangeHost } from '../../sim/range-cluster.ts';
import { withSoak } from '../../soak.ts';
import { cluster, settle, takeInTime } from './pool-cluster.ts';

t.setTimeout(600_000);

/** All hosts but the last have a range. They get it in the order of their names, or in the opposite one. */
function withRanges(owners: number, isReversed = false): RangeCluster {
  const made = cluster(owners + 1);
  const hosts = made.hosts.slice(0, owners);
  for (const host of isReversed ? hosts.toReversed() : hosts) {
    takeInTime(made, host);
    settle(made);
  }
  return made;
}

/** Runs the hosts as the removal feature does. The last host has run the removals. */
function runRemoved(made: RangeCluster, gone: readonly RangeHost[], seconds: number): void {
  for (let passed = 0; passed < seconds; passed += 4) {
    for (const host of made.hosts) {
      const isCreator = host === made.hosts.at(-1);
      const removed = gone.map(({ name, pool }) => ({ name, hasNewKey: pool !== undefined, isCreator }));
      host.pool?.freeRemoved(
        made.clock(host),
        removed.filter(({ name }) => name !== host.name),
      );
      made.reportAlive(host);
    }
    made.run(4_000);
  }
}

const running = (made: RangeCluster): RangeHost[] => made.hosts.filter(({ pool }) => pool !== undefined);
const usable = (made: RangeCluster): bigint =>
  total(running(made).flatMap((host) => host.pool!.usable(made.clock(host))));

for (const [owners, isReversed, isReinstalled] of withSoak(
  [
    [5, false, false],
    [4, true, true],
  ],
  [
    [7, true, false],
    [6, false, true],
  ],
))
  void t.test(
    `no address is lost when any of ${owners} hosts are ${isReinstalled ? 'reinstalled' : 'removed'} together`,
    (test) => {
      const failed: string[] = [];
      for (let subset = 1; subset < 2 ** owners; subset++) {
        const made = withRanges(owners, isReversed);
        const gone = made.hosts.filter((_, i) => subset & (1 << i));
        for (const host of gone) made.wipe(host);
        made.run(10_000);
        runRemoved(made, gone, 4);
        for (const host of isReinstalled ? gone : []) {
          made.start(host);
          settle(made);
          made.take(host);
        }
        runRemoved(made, gone, 100);
        const roots = running(made).filter(({ pool }) => pool!.view.allocation.isRoot);
        const isWhole = usable(made) === 65_536n && roots.length === 1;
        if (!isWhole || !running(made).every((host) => takeInTime(made, host, 20_000)))
          failed.push(`without ${gone.map(({ name }) => name).join()}:\n${made.describe()}`);
      }
      test.same(failed, []);
      test.end();
    },
  );

void t.test('when the root and its backup hosts are removed, only a majority chooses a new root', (test) => {
  const made = withRanges(6);
  const { backupHosts } = made.hosts[0]!.pool!.view.allocation;
  const gone = [made.hosts[0]!, ...backupHosts.map(({ name }) => made.host(name))];
  const [lowest, next] = made.hosts.filter((host) => !gone.includes(host));
  for (const host of gone) made.wipe(host);
  made.partition((host) => Number(host === lowest));
  runRemoved(made, gone, 100);
  test.same(
    running(made).flatMap(({ name, pool }) => (pool!.view.allocation.isRoot ? name : [])),
    [next!.name],
  );
  made.partition(() => 0);
  settle(made);
  runRemoved(made, gone, 60);
  test.equal(usable(made), 65_536n);
  test.end();
});

void t.test('a new owner releases a block that the removed host had given away unseen', (test) => {
  const made = withRanges(5);
  const backupOf = ({ pool }: RangeHost): RangeHost => made.host(pool!.view.allocation.backupHosts[0]!.name);
  const [root, newcomer] = [made.hosts[0]!, made.hosts.at(-1)!];
  const child = made.hosts.slice(1, -1).find((host) => backupOf(host) !== root)!;
  const gone = [child, backupOf(child)];
  made.partition((host) => Number(host === newcomer || gone.includes(host)));
  settle(made);
  const address = child.pool!.view.allocation.own[0]!.base + 100n;
  test.ok(takeInTime(made, newcomer, 5_000, address));
  for (const host of gone) made.wipe(host);
  made.crash(newcomer, true);
  runRemoved(made, gone, 60);
  test.ok(
    anyHolds(root.pool!.view.allocation.own, address),
    'the new owner has taken over the outdated record',
  );
  made.partition(() => 0);
  made.start(newcomer);
  settle(made, 20_000);
  test.same(made.ownedBy(address), [newcomer.name]);
  test.equal(usable(made), 65_536n);
  test.end();
});
