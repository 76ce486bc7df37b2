import t from 'tap';
import type { Test } from 'tap';
import { parseBlock, total } from '../../../proto/ipam/block.ts';
import { testSeed, testSeeds } from '../../seed.ts';
import { RangeCluster } from '../../sim/range-cluster.ts';
import type { RangeHost } from '../../sim/range-cluster.ts';
import { SUBNET, cluster, allocationRecordOf, owned, settle, takeInTime } from './pool-cluster.ts';

void t.test('a host that allocates 10,000 addresses of a /16 gets more blocks when it needs them', (test) => {
  const made = cluster(4);
  for (const host of made.hosts) takeInTime(made, host);
  const last = made.hosts[3]!;
  const before = total(last.pool!.view.allocation.own);
  const given = new Set<bigint>();
  for (let i = 0; i < 10_000; i++) {
    const taking = last.pool!.take(made.clock(last));
    if ('address' in taking) given.add(taking.address);
    else {
      made.pump(last);
      made.run(100);
    }
    if (i % 500 === 0) made.pump(last);
  }
  test.ok(given.size >= 9_900, `${given.size} different ones`);
  settle(made, 60_000);
  test.ok(total(last.pool!.view.allocation.own) > before || before > 10_000n, 'more was asked for in time');
  test.end();
});

void t.test('a replayed offer does not bring back a block that has since moved to a third host', (test) => {
  const made = cluster(3);
  for (const host of made.hosts) takeInTime(made, host);
  settle(made);
  const [a, b, c] = made.hosts as [RangeHost, RangeHost, RangeHost];
  const wanted = a.pool!.view.allocation.own[0]!.base + 77n;
  const old = [...moveTo(made, b, wanted)].filter((record) => record !== undefined);
  test.ok(old.length > 0, 'there are records that offer it');
  settle(made);
  test.strictSame(
    [made.ownedBy(wanted), b.pool!.view.allocation.accepted],
    [['h2'], []],
    'it came, and is forgotten',
  );
  made.release(b);
  b.pool!.release(wanted);
  b.inUse.delete(wanted);
  made.pump(b);
  for (const _ of moveTo(made, c, wanted));
  settle(made);
  test.strictSame(made.ownedBy(wanted), ['h3'], 'and went on');
  made.crash(b, true);
  made.partition(({ name }) => Number(name === 'h2'));
  made.start(b);
  for (const record of old) b.pool!.learnAllocation('h1', record);
  made.pump(b);
  made.partition(() => 0);
  settle(made);
  test.strictSame(made.ownedBy(wanted), ['h3']);
  test.end();
});

void t.test('a transfer in progress completes after its receiver restarts', (test) => {
  const made = cluster(3);
  for (const host of made.hosts) takeInTime(made, host);
  settle(made);
  const [a, b] = made.hosts as [RangeHost, RangeHost];
  const wanted = a.pool!.view.allocation.own[0]!.base + 77n;
  for (const record of moveTo(made, b, wanted)) if (record !== undefined) break;
  made.crash(b, true);
  made.run(1_000);
  test.strictSame(made.ownedBy(wanted), [], 'nobody has it');
  made.start(b);
  settle(made);
  test.strictSame(made.ownedBy(wanted), ['h2']);
  test.strictSame([a.pool!.view.allocation.transfers, b.pool!.view.allocation.accepted], [[], []]);
  test.end();
});

void t.test('a receiver remembers a transfer until the donor has committed its completion', (test) => {
  const made = cluster(3, { role: 'ephemeral' });
  for (const host of made.hosts) takeInTime(made, host);
  settle(made);
  const [, a, b] = made.hosts as [RangeHost, RangeHost, RangeHost];
  const before = allocationRecordOf(a)!;
  for (const _ of moveTo(made, b, a.pool!.view.allocation.own[0]!.base + 40n));
  const accepted = (): number => b.pool!.view.allocation.accepted.length;
  for (let i = 0; i < 100 && a.pool!.view.allocation.transfers.length > 0; i++) made.run(1);
  test.strictSame([accepted(), a.pool!.view.isCommitted], [1, false]);
  b.pool!.learnAllocation(a.name, allocationRecordOf(a));
  made.pump(b);
  test.equal(accepted(), 1, 'what the donor changed may yet be lost');
  made.crash(b, true);
  made.start(b);
  b.pool!.learnAllocation(a.name, before);
  made.pump(b);
  test.equal(accepted(), 1, 'a record from before the offer says nothing');
  settle(made);
  test.equal(accepted(), 0);
  test.end();
});

/**
 * Has a host ask for that address of h1 or h2; after every step the record of h1, where it says a transfer
 * that counts.
 */
function* moveTo(made: RangeCluster, to: RangeHost, address: bigint): Generator<Uint8Array | undefined> {
  const donor = made.hosts[0]!;
  to.pool!.take(made.clock(to), address);
  made.pump(to);
  for (let i = 0; i < 1_000 && !made.ownedBy(address).includes(to.name); i++) {
    made.run(1);
    const { allocation, isCommitted } = donor.pool!.view;
    const isOffered = isCommitted && allocation.transfers.length > 0;
    yield isOffered ? allocationRecordOf(donor) : undefined;
  }
}

void t.test('when two separately created pools meet, the later one is discarded', (test) => {
  const made = new RangeCluster(testSeed(3), 2, { subnet: SUBNET, mayCreate: true });
  const [a, b] = made.hosts as [RangeHost, RangeHost];
  made.partition(({ name }) => Number(name === 'h1'));
  made.start(b);
  made.run(3_000);
  made.start(a);
  made.run(3_000);
  test.strictSame([owned(a), owned(b)], [['10.42.0.0/16'], ['10.42.0.0/16']]);
  test.ok(made.take(a) && made.take(b));
  made.partition(() => 0);
  settle(made);
  test.strictSame([owned(a), owned(b)], [[], ['10.42.0.0/16']]);
  test.same([...made.events], [['lost', 1]]);
  test.ok(takeInTime(made, a));
  test.end();
});

void t.test('of hosts that start together with one configuration, exactly one creates the pool', (test) => {
  for (const seed of testSeeds([...Array(20).keys()])) {
    const made = cluster(4, { mayCreate: true, seed });
    for (const host of made.hosts) if (!takeInTime(made, host)) test.fail(`seed ${seed}: ${host.name}`);
    const lineages = new Set(made.hosts.map((host) => host.pool!.view.lineage?.origin));
    if (lineages.size !== 1) test.fail(`seed ${seed}: ${[...lineages].join()}`);
  }
  test.pass('each seed gives one pool');
  test.end();
});

void t.test('the host that created a network creates its pool, regardless of the order of names', (test) => {
  const made = new RangeCluster(testSeed(5), 3, { subnet: SUBNET, soleCreator: 'h3' });
  made.delayMs = 5;
  const [a, b, c] = made.hosts as [RangeHost, RangeHost, RangeHost];
  for (const host of made.hosts) made.start(host);
  settle(made, 4_000);
  test.equal(c.pool!.view.lineage?.origin, 'h3');
  test.ok(takeInTime(made, a) && takeInTime(made, b), 'and the others get their parts');
  test.end();
});

void t.test(
  'a specific address can be requested, and Docker’s block stays reserved across restarts',
  (test: Test) => {
    const made = cluster(2);
    const [a, b] = made.hosts as [RangeHost, RangeHost];
    takeInTime(made, b);
    const now = (host: RangeHost): number => made.clock(host);
    const wanted = parseBlock('10.42.0.77/32')!.block.base;
    test.same(b.pool!.take(now(b), wanted), { reason: 'wait' });
    for (let i = 0; i < 40; i++) {
      made.pump(b);
      made.run(50);
    }
    test.same(b.pool!.take(now(b), wanted), { address: wanted });
    test.same(b.pool!.take(now(b), wanted), { reason: 'used' });
    test.same(a.pool!.take(now(a), SUBNET.base), { reason: 'special' });
    test.same(a.pool!.take(now(a), 5n), { reason: 'outside' });

    const block = a.pool!.dockerBlock(now(a), 8, 8)!;
    test.equal(block.bits, 8);
    test.same(a.pool!.dockerBlock(now(a), 4, 4), block, 'the same ever after');
    made.pump(a);
    made.crash(a, true);
    made.start(a);
    settle(made);
    test.same(a.pool!.dockerBlock(now(a), 8, 8), block, 'over a restart');
    for (let i = 0; i < 3_000; i++) takeInTime(made, a);
    test.notOk([...a.inUse].some((address) => address >= block.base && address < block.base + 256n));
    test.end();
  },
);

void t.test('a pool that is created during a request asks to be flushed at once', (test) => {
  const made = new RangeCluster(testSeed(), 1, { subnet: SUBNET, mayCreate: true });
  const [host] = made.hosts as [RangeHost];
  made.start(host);
  const pool = host.pool!;
  const now = made.clock(host);
  pool.flush(now, () => undefined);
  const createMs = pool.nextDeadline();
  test.ok(createMs > now, 'it waits for the pool of another host');
  test.same(pool.take(createMs), { reason: 'wait' });
  test.ok(pool.nextDeadline() <= createMs, 'nobody sleeps over what changed just now');
  pool.flush(createMs, () => undefined);
  test.ok(pool.nextDeadline() > createMs);
  test.match(pool.take(createMs), { address: SUBNET.base + 1n });
  test.end();
});
