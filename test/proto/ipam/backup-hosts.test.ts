/** Backup hosts, successors and observers of ranges: what they promise, give back and take over. */
import t from 'tap';
import { NO_ALLOCATION } from '../../../proto/ipam/allocation.ts';
import type { AllocationRecord } from '../../../proto/ipam/allocation.ts';
import { decodeReplicaRecord, encodeAllocationRecord } from '../../../proto/ipam/records.ts';
import { POOL } from '../../sim/range-cluster.ts';
import type { RangeCluster, RangeHost } from '../../sim/range-cluster.ts';
import { DAY_MS, SUBNET, cluster, allocationRecordOf, owned, settle, takeInTime } from './pool-cluster.ts';

void t.test(
  'a host that lost its disk gets its range back from its backup host, and allocates nothing until then',
  (test) => {
    const made = cluster(2);
    for (const host of made.hosts) takeInTime(made, host);
    settle(made);
    const [a, b] = made.hosts as [RangeHost, RangeHost];
    for (const host of [b, a]) {
      const had = owned(host);
      made.crash(host, false);
      made.partition(({ name }) => Number(name === host.name));
      made.start(host);
      made.run(10_000);
      test.strictSame(host.pool!.usable(made.clock(host)), [], `${host.name} alone has nothing`);
      test.equal(made.take(host), false);
      made.partition(() => 0);
      settle(made);
      test.strictSame(owned(host), had, `${host.name} has its own again`);
      test.ok(takeInTime(made, host));
      settle(made);
    }
    test.end();
  },
);

/**
 * Two hosts. The creator's backup host was restarted after its lease had expired, while the creator was away.
 */
function leftAlone(): RangeCluster {
  const made = cluster(2);
  const [a, b] = made.hosts as [RangeHost, RangeHost];
  takeInTime(made, a);
  takeInTime(made, b);
  settle(made);
  made.crash(a, true);
  made.crash(b, true);
  made.run(DAY_MS * 1.1);
  made.start(b);
  made.reportAlive(b);
  made.run(11_000);
  return made;
}

void t.test(
  'with two hosts, reclaim lets the survivor continue when the creator of the pool is gone',
  (test) => {
    const made = leftAlone();
    const [a, b] = made.hosts as [RangeHost, RangeHost];
    test.equal(takeInTime(made, b), false, 'its range may be another’s, as far as it can know');
    test.strictSame(b.pool!.reclaim(made.clock(b), 'h1'), { done: true });
    made.pump(b);
    test.strictSame(owned(b), ['10.42.0.0/16']);
    test.ok(takeInTime(made, b));
    made.wipe(a);
    made.start(a);
    settle(made);
    test.ok(takeInTime(made, a), 'another host of that name begins anew');
    test.end();
  },
);

void t.test('reclaim is refused when a third host’s record shows that the replica is outdated', (test) => {
  const made = cluster(3);
  const [a, b, c] = made.hosts as [RangeHost, RangeHost, RangeHost];
  takeInTime(made, b);
  settle(made);
  made.crash(b, true);
  settle(made, 2.2 * DAY_MS);
  test.strictSame(owned(a), ['10.42.0.0/16'], 'the creator took over what the silent one had');
  test.ok(takeInTime(made, c));
  settle(made);
  made.partition(({ name }) => Number(name === 'h2'));
  made.start(b);
  // All that it hears is what the third host has now.
  b.pool!.learnAllocation('h3', allocationRecordOf(c));
  made.run(11_000);
  test.match(b.pool!.reclaim(made.clock(b), 'h1'), {
    done: false,
    reason: 'not-our-replica',
    backupHost: 'h3',
  });
  made.run(11_000);
  test.strictSame(b.pool!.usable(made.clock(b)), []);
  test.end();
});

void t.test('a replica that may be outdated is not restored until an operator runs reclaim', (test) => {
  const made = leftAlone();
  const [a, b] = made.hosts as [RangeHost, RangeHost];
  made.crash(a, false);
  made.start(a);
  settle(made);
  test.equal(takeInTime(made, a), false, 'the other cannot know whether the creator took its range over');
  test.strictSame([...a.pool!.refusals], [['h2', 'copy-unsure']]);
  made.run(11_000);
  test.strictSame(b.pool!.reclaim(made.clock(b), 'h1'), { done: true }, 'also while it runs: it began anew');
  made.pump(b);
  settle(made);
  test.ok(takeInTime(made, a, 15_000));
  test.ok(takeInTime(made, b));
  test.end();
});

/** The creator, its successor and its observer, and what other hosts there are; each has its part. */
function withBackupHosts(hosts: number): { made: RangeCluster; named: readonly RangeHost[] } {
  const made = cluster(hosts);
  for (const host of made.hosts) {
    takeInTime(made, host);
    settle(made);
  }
  const root = made.hosts[0]!;
  const backupHosts = root.pool!.view.allocation.backupHosts.map(({ name }) => made.host(name));
  const others = made.hosts.filter((host) => host !== root && !backupHosts.includes(host));
  return { made, named: [root, ...backupHosts, ...others] };
}

/** Those hosts are apart from the others, and all know it. */
function apart(made: RangeCluster, ...hosts: readonly RangeHost[]): void {
  made.partition((host) => Number(hosts.includes(host)));
  for (const host of made.hosts) made.reportAlive(host);
}

void t.test(
  'a root that was taken over gets no lease from an observer that lost its promise with its disk',
  (test) => {
    const { made, named } = withBackupHosts(3);
    const [root, successor, observer] = named as [RangeHost, RangeHost, RangeHost];
    apart(made, successor);
    made.run(DAY_MS * 0.9);
    apart(made, root);
    made.run(DAY_MS * 0.2);
    test.strictSame(
      root.pool!.view.allocation.backupHosts.map(({ name }) => name),
      [observer.name],
      'the creator has given up its successor; its observer has not heard of it',
    );
    made.run(DAY_MS);
    test.ok(successor.pool!.view.allocation.isRoot, 'the successor has taken over');
    settle(made);
    made.crash(observer, false);
    made.start(observer);
    settle(made);
    test.strictSame(owned(observer).length, 1, 'the successor gives it back what it had');
    made.crash(observer, true);
    apart(made, successor);
    made.start(observer);
    for (const host of [root, observer]) made.reportAlive(host);
    for (let i = 0; i < 4; i++) {
      made.sync(root, observer);
      made.sync(observer, root);
      made.run(60_000);
    }
    test.strictSame(root.pool!.usable(made.clock(root)), [], 'its word as it is now says nothing');
    made.partition(() => 0);
    settle(made);
    test.equal(made.events.get('lost'), 1);
    for (const host of made.hosts) test.ok(takeInTime(made, host), host.name);
    test.end();
  },
);

/** The second host dies just after the root has named `count` backup hosts, and before it learns of that. */
function diedDuringChange(count: number): RangeCluster {
  const made = cluster(count + 2);
  const [root, victim] = made.hosts as [RangeHost, RangeHost];
  if (count === 2) takeInTime(made, victim);
  settle(made);
  made.take(made.hosts[count]!);
  for (let ms = 0; ms < 1_000 && root.pool!.view.allocation.backupHosts.length < count; ms++) made.run(1);
  made.crash(victim, true);
  settle(made, 12_000);
  return made;
}

for (const [count, which] of [
  [1, 'its first backup host'],
  [2, 'an observer'],
] as const) {
  for (const isRestarted of [false, true]) {
    const who = isRestarted ? 'a restarted root' : 'the root';
    void t.test(`${who} reclaims a host that died while the root was adding ${which}`, (test) => {
      const made = diedDuringChange(count);
      const [root, victim] = made.hosts as [RangeHost, RangeHost];
      test.match(root.pool!.view, { isSettled: false, allocation: { backupHosts: { length: count } } });
      if (isRestarted) {
        made.crash(root, true);
        made.start(root);
        settle(made, 12_000);
      }
      test.strictSame(root.pool!.reclaim(made.clock(root), victim.name), { done: true });
      settle(made);
      test.ok(takeInTime(made, made.hosts.at(-1)!), 'a further host gets a range');
      settle(made, 2 * DAY_MS);
      test.ok(takeInTime(made, root), 'the lease of the root is renewed');
      made.start(victim);
      settle(made);
      test.equal(made.events.get('lost'), 1, 'the host learns of the takeover if it returns');
      test.end();
    });
  }
}

void t.test('reclaim does not revive a root that was taken over while it was adding an observer', (test) => {
  const made = diedDuringChange(2);
  const [root, successor, observer] = made.hosts as [RangeHost, RangeHost, RangeHost];
  made.start(successor);
  apart(made, root);
  made.sync(observer, successor);
  settle(made, 2.2 * DAY_MS);
  test.ok(successor.pool!.view.allocation.isRoot, 'the successor has taken over');
  root.pool!.reclaim(made.clock(root), successor.name);
  settle(made);
  test.strictSame(root.pool!.usable(made.clock(root)), []);
  made.partition(() => 0);
  settle(made);
  test.strictSame(
    made.hosts.filter(({ pool }) => pool!.view.allocation.isRoot).map(({ name }) => name),
    [successor.name],
  );
  for (const host of made.hosts) test.ok(takeInTime(made, host), host.name);
  test.end();
});

void t.test('an observer’s promise counts only for the successor that it was given to', (test) => {
  const { made, named } = withBackupHosts(5);
  const [root, successor, observer] = named as [RangeHost, RangeHost, RangeHost];
  const next = made.host('h5');
  made.crash(observer, true);
  made.partition((host) => Number(host === successor));
  root.pool!.setAlive(new Set(named.filter((host) => host !== successor).map(({ name }) => name)));
  made.pump(root);
  made.run(1_000);
  const backupHostsAt = (host: RangeHost) => host.pool!.view.replicas.get(root.name)!.allocation.backupHosts;
  made.start(observer);
  test.strictSame(
    [next, successor, observer].map((host) => backupHostsAt(host)[0]!.name),
    [next, successor, successor].map(({ name }) => name),
    'a new successor has been chosen, of which the observer does not know yet',
  );
  const roots = (): string[] =>
    made.hosts.filter(({ pool }) => pool?.view.allocation.isRoot === true).map(({ name }) => name);
  made.crash(successor, true);
  apart(made, root);
  made.run(DAY_MS * 1.2);
  test.ok(observer.pool!.view.replicas.get(root.name)!.isPromised);
  test.strictSame(roots(), [root.name], 'the promise is not to the new one');
  made.start(successor);
  apart(made, root);
  made.sync(observer, successor);
  made.run(DAY_MS * 1.2);
  test.strictSame(roots(), [root.name, successor.name], 'it was to the old one');
  made.partition(() => 0);
  settle(made);
  made.check();
  test.end();
});

void t.test(
  'an offer of a host that was taken over is refused, whatever its new owner announces later',
  (test) => {
    for (const newOwner of [
      { incarnation: 8, committedRev: 5, hasEnded: false, title: 'a change that does not count yet' },
      { incarnation: 0, committedRev: 0, hasEnded: true, title: 'nothing: it began anew' },
    ]) {
      const made = cluster(2);
      const b = made.hosts[1]!;
      takeInTime(made, b);
      const { view } = b.pool!;
      const had = owned(b);
      const { lineage, session, incarnation } = view;
      const record = { session: 9, storeId: 9, beat: 1, freeBits: -1, lineage };
      const say = (host: string, said: Omit<AllocationRecord, keyof typeof record>, part = {}): void =>
        b.pool!.learnAllocation(host, encodeAllocationRecord({ ...record, ...said, ...part }, 4));
      const allocation = { ...NO_ALLOCATION, rev: 5, takenOver: [7] };
      say('h8', { incarnation: 8, committedRev: 5, allocation });
      const last = newOwner.hasEnded ? NO_ALLOCATION : { ...allocation, rev: 6 };
      const since = { session: 10, lineage: newOwner.hasEnded ? undefined : lineage };
      say(
        'h8',
        { incarnation: newOwner.incarnation, committedRev: newOwner.committedRev, allocation: last },
        since,
      );
      const transfer = { id: 3, block: SUBNET, to: b.name, incarnation, session, isFirst: false };
      say('h7', {
        incarnation: 7,
        committedRev: 2,
        allocation: { ...NO_ALLOCATION, rev: 2, transfers: [transfer] },
      });
      made.pump(b);
      test.strictSame(owned(b), had, newOwner.title);
    }
    test.end();
  },
);

void t.test(
  'a first block is no longer offered to a host that has started with another donor’s, even after a reset',
  (test) => {
    const made = cluster(2);
    const b = made.hosts[1]!;
    takeInTime(made, b);
    settle(made);
    const { pool } = b;
    const say = (session: number, incarnation: number): void => {
      const { lineage } = pool!.view;
      const record = { session, storeId: 9, beat: 1, freeBits: -1, committedRev: 1, incarnation };
      const allocation = { ...NO_ALLOCATION, rev: 1 };
      const of = incarnation === 0 ? undefined : lineage;
      pool!.learnAllocation('h9', encodeAllocationRecord({ ...record, lineage: of, allocation }, 4));
      made.pump(b);
    };
    const offers = (): number[] =>
      [...b.store.values()]
        .filter(({ owner, table, value }) => owner === 'h2' && table === 'replica' && value !== undefined)
        .map(({ value }) => decodeReplicaRecord(value!, 4))
        .flatMap(({ owner, status, session }) => (owner === 'h9' && status === 'restore' ? [session] : []));
    const ask = { kind: 'ask', pool: POOL, session: 5, incarnation: 0, address: undefined } as const;
    pool!.handleMessage(made.clock(b), 'h9', ask);
    settle(made);
    test.strictSame(offers(), [5]);
    // It cannot take the transfer back before it has heard its backup host.
    apart(made, b);
    pool!.invalidateLease(made.clock(b));
    say(5, 77);
    test.strictSame(offers(), []);
    say(6, 0);
    test.strictSame(offers(), []);
    test.end();
  },
);
