/**
 * The ranges of a removed host, which returns under its name within seconds or while other hosts are down.
 */
import { rmSync } from 'node:fs';
import t from 'tap';
import type { Test } from 'tap';
import { capacityFindings } from '../../../../agent/overlay/ipam/capacity.ts';
import { addressFindings } from '../../../../agent/overlay/ipam/findings.ts';
import { CAUSE, withCauses } from '../../../../agent/platform/base/findings/causes.ts';
import { intersect, total } from '../../../../proto/ipam/block.ts';
import { encodeAllocationRecord } from '../../../../proto/ipam/records.ts';
import { stateOf } from '../../../sim/range-cluster.ts';
import { PoolHosts } from './pool-hosts.ts';

/** Host a is the root, and the others have ranges. */
async function hosts(test: Test, names: string): Promise<PoolHosts> {
  const cluster = new PoolHosts(test.testdir());
  cluster.start('a', 1_000);
  for (const name of names) {
    const asked = cluster.start(name).handOut.request('blue', { family: 4 });
    cluster.run(10_000);
    await asked;
  }
  return cluster;
}

function reinstall(cluster: PoolHosts, directory: string, session: number): void {
  rmSync(directory, { recursive: true });
  cluster.start('a', session);
}

/** Runs the hosts as the removal feature does. */
function runRemoved(cluster: PoolHosts, names: string, seconds: number): void {
  const removed = Array.from(names, (name) => ({
    name,
    hasNewKey: cluster.hosts.has(name),
    isCreator: false,
  }));
  for (let passed = 0; passed < seconds; passed += 2) {
    for (const { pool } of cluster.hosts.values()) pool.pool.freeRemoved(cluster.now, removed);
    cluster.run(2_000);
  }
}

function getsAddress(cluster: PoolHosts, name: string): boolean {
  const take = (): boolean => 'address' in cluster.hosts.get(name)!.pool.pool.take(cluster.now);
  take();
  runRemoved(cluster, 'a', 20);
  return take();
}

function expectWholeSubnet(test: Test, cluster: PoolHosts): void {
  const owned = Array.from(cluster.hosts.values(), ({ pool }) => pool.pool.usable(cluster.now));
  test.equal(total(owned.flat()), 256n, 'all addresses are usable');
  test.ok(
    owned.every((one, i) => owned.slice(0, i).every((other) => intersect(one, other).length === 0)),
    'each has one owner',
  );
}

for (const down of ['', 'b', 'c'])
  for (const session of [2_000, 500]) {
    const title = `${down === '' ? 'no host' : down} is down, and its date is ${session < 1_000 ? 'earlier' : 'later'}`;
    void t.test(`a removed root that returns at once gets addresses: ${title}`, async (test) => {
      const cluster = await hosts(test, 'bc');
      const { directory } = cluster.hosts.get('a')!;
      for (const name of [down, 'a']) cluster.stop(name);
      runRemoved(cluster, 'a', 2);
      reinstall(cluster, directory, session);
      runRemoved(cluster, 'a', 16);
      test.ok(getsAddress(cluster, 'a'));
      if (down !== '') cluster.start(down);
      runRemoved(cluster, 'a', 10);
      expectWholeSubnet(test, cluster);

      const { own } = cluster.hosts.get('a')!.pool.pool.view.allocation;
      cluster.stop('a');
      for (const { pool } of cluster.hosts.values()) {
        cluster.run(15_000);
        pool.pool.freeRemoved(cluster.now, [{ name: 'a', hasNewKey: true, isCreator: false }]);
        cluster.run(1_000);
        test.same(
          intersect(pool.pool.view.allocation.own, own),
          [],
          'the new host keeps its range while it is down',
        );
      }
    });
  }

void t.test(
  'a root that has not returned is taken over only with both backup hosts, or their removal',
  async (test) => {
    const cluster = await hosts(test, 'bc');
    for (const name of 'ac') cluster.stop(name);
    const { view } = cluster.hosts.get('b')!.pool.pool;
    runRemoved(cluster, 'a', 30);
    test.notOk(view.allocation.isRoot, 'a and c may be running on the other side of a split');
    runRemoved(cluster, 'ac', 30);
    test.ok(view.allocation.isRoot);
  },
);

void t.test('a block that the root gave to the absent host unseen stays with that host', async (test) => {
  const cluster = await hosts(test, 'bc');
  const [a, b, c] = Array.from('abc', (name) => cluster.hosts.get(name)!);
  // Host b receives no records while a transfers a block to c.
  const handleChanges = b!.pools.handleChanges.bind(b!.pools);
  b!.pools.handleChanges = () => {};
  const [block] = a!.pool.pool.view.allocation.own;
  const address = block!.base + 9n;
  c!.pool.pool.take(cluster.now, address);
  cluster.run(5_000);
  test.same(c!.pool.pool.take(cluster.now, address), { address });
  for (const name of 'ac') cluster.stop(name);
  cluster.run(1_000);
  reinstall(cluster, a!.directory, 2_000);
  const { options } = b!.pool.pool;
  b!.pool.pool.learnAllocation(
    'a',
    encodeAllocationRecord(cluster.hosts.get('a')!.pool.pool.view.record(), options.family),
  );
  runRemoved(cluster, 'a', 16);
  test.ok(b!.pool.isOurs(address), 'b has taken over its outdated copy');
  b!.pools.handleChanges = handleChanges;
  cluster.start('c');
  runRemoved(cluster, 'a', 10);
  test.same([b!.pool.isOurs(address), cluster.hosts.get('c')!.pool.isOurs(address)], [false, true]);
  test.ok(getsAddress(cluster, 'a'));
  expectWholeSubnet(test, cluster);
});

void t.test('a restarted root frees the range of its only backup host', async (test) => {
  const cluster = await hosts(test, 'b');
  cluster.stop('b');
  cluster.start('a');
  runRemoved(cluster, 'b', 14);
  expectWholeSubnet(test, cluster);
});

void t.test('the doctor explains why a reinstalled host has no range yet', async (test) => {
  const cluster = await hosts(test, 'b');
  const { directory } = cluster.hosts.get('a')!;
  cluster.stop('a');
  cluster.start('b');
  reinstall(cluster, directory, 2_000);
  cluster.run(5_000);
  test.match(addressFindings(cluster.hosts.get('a')!.pool, cluster.now, new Set('ab')), [
    { what: /neither restored nor taken over/, cure: /networks reclaim a/ },
  ]);
  runRemoved(cluster, 'a', 14);
  test.ok(getsAddress(cluster, 'a'), 'a removal frees them without that command');
});

void t.test('the doctor warns before a host has no room for further takeovers', async (test) => {
  const { pool } = (await hosts(test, 'b')).hosts.get('a')!;
  const { view } = pool.pool;
  const withOneMore = (): { takenOver: number[] } => ({
    takenOver: [...view.allocation.takenOver, stateOf(view).random()],
  });
  while (capacityFindings(pool).length === 0) stateOf(view).change(withOneMore());
  const warnedAt = view.allocation.takenOver.length;
  while (view.fits(withOneMore())) stateOf(view).change(withOneMore());
  test.ok(warnedAt > 100, `the warning comes after ${warnedAt} takeovers`);
  test.equal(view.allocation.takenOver.length - warnedAt, 45, 'a fifth of the record is left');
});

void t.test('a host that is locked out is not told to remove the owners of the addresses', async (test) => {
  const cluster = await hosts(test, 'bcdefgh');
  cluster.members = new Map(Array.from('abcdefgh', (name) => [name, name]));
  for (const name of 'abcdefg') cluster.stop(name);
  cluster.hosts.get('h')!.pools.sync(cluster.now);
  cluster.run(2_000);
  const shortage = capacityFindings(cluster.hosts.get('h')!.pool).filter(
    ({ severity }) => severity === 'warn',
  );
  test.match(shortage, [{ cure: /peers rm/ }]);
  const lockedOut = {
    check: 'seed',
    severity: 'error',
    what: '',
    cure: 'unblock',
    id: CAUSE.excluded,
  } as const;
  test.match(withCauses([...shortage, lockedOut]), [{ cure: 'unblock' }, { cure: 'unblock' }]);
});
