/**
 * The promises of a pool in a closed cluster, one situation at a time. test/sim has the runs with random
 * faults.
 */
import t from 'tap';
import type { Role } from '../../../proto/ipam/allocation.ts';
import { subtract, total } from '../../../proto/ipam/block.ts';
import { Members } from '../../../proto/ipam/members.ts';
import { stateOf } from '../../sim/range-cluster.ts';
import type { RangeHost } from '../../sim/range-cluster.ts';
import type { RangeFleet } from '../../sim/range-fleet.ts';
import { dropPackets, fleetOf, restart, restoreDisk, sizeOf, use, wait } from './closed-fleet.ts';
import { DAY_MS, allocationRecordOf, owned, takeInTime } from './pool-cluster.ts';

t.setTimeout(600_000);

const backupsOf = (host: RangeHost): string[] =>
  host.disk!.saved.allocation.backupHosts.map(({ name }) => name);

/** The pools have no timer that must fire on the way. */
function skipDays(fleet: RangeFleet, days: number): void {
  fleet.now += days * DAY_MS;
  wait(fleet);
}

void t.test('a member allocates alone, after a restart and after a month', async (test) => {
  for (const role of ['permanent', 'ephemeral', 'node'] as const) {
    const { fleet, hosts } = fleetOf(['permanent', 'permanent', 'permanent', role]);
    use(fleet, hosts);
    const laptop = hosts[3];
    const { own } = laptop.disk!.saved.allocation;
    fleet.crash(laptop, true);
    skipDays(fleet, 31);
    for (const other of hosts.slice(0, 3)) fleet.crash(other, true);
    laptop.wallOffsetMs = -400 * DAY_MS;
    fleet.start(laptop);
    test.notOk(fleet.take(laptop), `a ${role} host first waits for news`);
    test.ok(fleet.startContainers(laptop, 20), 'and then allocates');
    for (const other of hosts) fleet.start(other);
    wait(fleet);
    test.strictSame(laptop.disk!.saved.allocation.own, own, 'it keeps its ranges');
  }
});

void t.test('a new host gets addresses from the only permanent member that is up', async (test) => {
  for (const survivor of [0, 1, 2]) {
    const { fleet, hosts } = fleetOf(['permanent', 'permanent', 'permanent', 'ephemeral']);
    use(fleet, [hosts[3]]);
    for (const host of hosts) if (host !== hosts[survivor]) fleet.crash(host, true);
    const newcomer = fleet.admit('new', 'ephemeral', hosts[survivor]);
    fleet.settle();
    test.ok(fleet.startContainers(newcomer, 200), `from h${survivor + 1}`);
  }
});

void t.test('a Node without a range gets one while any one other Node is dead', async (test) => {
  for (const dead of [0, 1, 2, 3]) {
    const { fleet, hosts } = fleetOf(['node', 'node', 'node', 'node', 'node']);
    use(fleet, hosts.slice(0, 2));
    fleet.crash(hosts[dead]!, true);
    fleet.settle();
    for (const host of hosts.filter(({ pool }) => pool !== undefined))
      test.ok(fleet.startContainers(host, 110), `${host.name} without h${dead + 1}`);
  }
});

void t.test('a host receives more ranges while its backup host is down', async (test) => {
  const { fleet, hosts } = fleetOf(['permanent', 'permanent', 'ephemeral']);
  use(fleet, hosts);
  fleet.crash(fleet.host(backupsOf(hosts[2])[0]!), true);
  fleet.settle();
  test.ok(fleet.startContainers(hosts[2], 500));
});

void t.test('thirty hosts that ask at once all get a small block', async (test) => {
  for (const [subnet, size] of [
    ['10.42.0.0/24', 2],
    ['10.42.0.0/20', 32],
    ['10.42.0.0/16', 64],
  ] as const) {
    const { fleet, hosts } = fleetOf(['permanent', ...Array<Role>(30).fill('ephemeral')], subnet);
    let waiting = hosts.slice(1);
    for (let ms = 0; ms < 3_000; ms += 50) {
      waiting = waiting.filter((host) => !fleet.take(host));
      fleet.run(50);
    }
    test.strictSame(waiting, [], subnet);
    test.ok(hosts.slice(1).every((host) => sizeOf(host) === size || sizeOf(host) === 2 * size));
    test.ok(sizeOf(hosts[0]) > 0.7 * Number(total([fleet.options.subnet])), 'the reserve has the rest');
  }
});

void t.test('the ranges of a host follow its containers', async (test) => {
  const { fleet, hosts } = fleetOf(['permanent', 'ephemeral']);
  for (let count = 25; count <= 500; count += 25) {
    fleet.startContainers(hosts[1], 25);
    fleet.settle();
    test.ok(sizeOf(hosts[1]) <= 2.5 * count, `${sizeOf(hosts[1])} addresses for ${count} containers`);
  }
});

void t.test(
  'while a member is absent, only the ranges of hosts with a backup host are freed',
  async (test) => {
    const { fleet, hosts } = fleetOf(['permanent', 'permanent', 'ephemeral', 'permanent']);
    const [founder, permanent, worker, laptop] = hosts;
    use(fleet, [worker]);
    const absent = backupsOf(worker)[0] === laptop.name ? permanent : laptop;
    const removed = [founder, permanent, laptop].find(
      (host) => host !== absent && host.name !== backupsOf(worker)[0],
    )!;
    const by = fleet.host(backupsOf(worker)[0]!);
    fleet.crash(absent, true);
    fleet.remove(worker, by);
    wait(fleet);
    test.equal(fleet.unowned, 0n);
    const size = sizeOf(removed);
    fleet.remove(removed, by);
    skipDays(fleet, 1);
    test.equal(fleet.unowned, BigInt(size), 'the absent member may have received a part of these');
    fleet.start(absent);
    wait(fleet);
    test.equal(fleet.unowned, 0n, 'a census frees them after its return');
  },
);

void t.test(
  'a host whose removal is undone gives up its ranges, however many hosts went since',
  async (test) => {
    const { fleet, hosts } = fleetOf(['permanent', 'ephemeral']);
    const [founder, first] = hosts;
    const other = fleet.admit('other', 'ephemeral', founder);
    use(fleet, [first]);
    const { incarnation } = first.disk!.saved;
    fleet.crash(first, true);
    fleet.remove(first, founder);
    for (let i = 0; i < 12; i++) {
      const worker = fleet.admit(`w${i}`, 'ephemeral', founder);
      fleet.settle();
      use(fleet, [worker]);
      fleet.remove(worker, founder);
      fleet.discard(worker);
    }
    test.notOk(founder.disk!.saved.allocation.takenOver.includes(incarnation));
    test.equal(other.disk!.saved.allocation.takenOver.length, 0);
    fleet.restore(first);
    fleet.settle();
    fleet.crash(first, true);
    fleet.start(first);
    fleet.settle(2_000);
    test.not(first.disk!.saved.incarnation, incarnation);
    fleet.checkDisks();
  },
);

void t.test('reclaim takes a dead member over from its record, and tells it at its return', async (test) => {
  const { fleet, hosts } = fleetOf(['permanent', 'permanent', 'permanent']);
  const [dead, newOwner] = hosts;
  test.strictSame(newOwner.pool!.reclaim(fleet.now, 'h1'), { done: false, reason: 'alive' });
  fleet.crash(dead, true);
  fleet.settle();
  test.strictSame(newOwner.pool!.reclaim(fleet.now, 'h1'), { done: true });
  fleet.pump(newOwner);
  test.equal(sizeOf(newOwner), 4_096);
  skipDays(fleet, 31);
  fleet.start(dead);
  wait(fleet);
  test.equal(sizeOf(dead), 256, 'it is a standby now');
});

void t.test('a renamed host keeps its ranges', async (test) => {
  const { fleet, hosts } = fleetOf(['permanent', 'ephemeral']);
  use(fleet, hosts);
  const keys = new Map([
    ['h1', hosts[0].key],
    ['renamed', hosts[1].key],
  ]);
  const before = sizeOf(hosts[0]);
  fleet.crash(hosts[1], true);
  hosts[0].pool!.setMembers(new Members(keys, 'permanent'));
  fleet.run(60_000);
  test.equal(sizeOf(hosts[0]), before);
});

void t.test('a full list of takeovers, as leases have left it, is emptied', async (test) => {
  const { fleet, hosts } = fleetOf(['permanent', 'ephemeral']);
  const { view } = hosts[0].pool!;
  while (view.fits({ takenOver: [...view.allocation.takenOver, 1] }))
    stateOf(view).change({ takenOver: [...view.allocation.takenOver, stateOf(view).random()] });
  wait(fleet);
  test.ok(fleet.startContainers(hosts[1], 1));
  test.equal(hosts[0].disk!.saved.allocation.takenOver.length, 8);
});

void t.test('a stored lease is not used until its former backup host shows no takeover', async (test) => {
  for (const outcome of ['returns', 'has taken it over', 'is removed']) {
    const { fleet, hosts } = fleetOf(['permanent', 'permanent', 'permanent']);
    const [backupHost, host, other] = hosts;
    use(fleet, hosts);
    const { saved } = host.disk!;
    fleet.partition((each) => Number(each === backupHost));
    fleet.crash(host, true);
    fleet.settle();
    if (outcome === 'has taken it over') backupHost.pool!.reclaim(fleet.now, host.name);
    fleet.pump(backupHost);
    restart(fleet, other);

    host.disk = { ...host.disk!, saved: { ...saved, unconfirmedBy: [backupHost.disk!.saved.incarnation] } };
    fleet.start(host);
    skipDays(fleet, 2);
    test.strictSame(host.pool!.usable(), [], 'it waits');

    if (outcome === 'is removed') fleet.remove(backupHost, other);
    else fleet.partition(() => 0);
    wait(fleet);
    test.ok(fleet.startContainers(host, 1), `it allocates when that host ${outcome}`);
    test.equal(host.disk.saved.incarnation === saved.incarnation, outcome !== 'has taken it over');
    fleet.checkDisks();
  }
});

void t.test(
  'a host that has restored an old range file gets the later one from its backup host',
  async (test) => {
    const { fleet, hosts } = fleetOf(['permanent', 'ephemeral']);
    use(fleet, hosts);
    const { disk } = hosts[1];
    fleet.startContainers(hosts[1], 100);
    wait(fleet);
    const size = sizeOf(hosts[1]);
    restoreDisk(fleet, hosts[1], disk);
    test.equal(sizeOf(hosts[1]), size);
  },
);

void t.test('a renamed donor does not transfer a block a second time', async (test) => {
  const { fleet, hosts } = fleetOf(['permanent', 'ephemeral']);
  const [donor, receiver] = hosts;
  fleet.take(receiver);
  while (receiver.pool!.view.allocation.accepted.length === 0) fleet.run(1);
  const offer = allocationRecordOf(donor);
  fleet.crash(donor, true);
  // The receiver has given the block to a third host.
  stateOf(receiver.pool!.view).change({ own: [] });

  const keys = new Map([
    ['renamed', donor.key],
    ['h2', receiver.key],
  ]);
  receiver.pool!.setMembers(new Members(keys, 'permanent'));
  fleet.pump(receiver);
  test.equal(receiver.pool!.view.allocation.accepted.length, 1, 'the receiver remembers the transfer');
  receiver.pool!.learnAllocation('renamed', offer);
  fleet.pump(receiver);
  test.equal(sizeOf(receiver), 0);
});

void t.test('a census does not free a block that moves between the answers of two members', async (test) => {
  const { fleet, hosts } = fleetOf(['permanent', 'permanent', 'permanent', 'permanent']);
  use(fleet, hosts);
  fleet.crash(hosts[3], true);
  fleet.remove(hosts[3], hosts[0]);
  fleet.settle();
  const isLeader = ({ pool }: RangeHost): boolean => pool?.view.record().census?.isAsking === true;
  for (let ms = 0; ms < 10_000 && !hosts.some(isLeader); ms++) fleet.run(1);
  const leader = hosts.find(isLeader)!;
  const [receiver, donor] = fleet.members.filter((host) => host !== leader) as [RangeHost, RangeHost];

  // The receiver answers before the transfer, and the donor after it. Neither answer lists the block.
  dropPackets(fleet, leader, donor);
  fleet.run(100);
  dropPackets(fleet, receiver, leader);
  const address = donor.pool!.space.largestFree(donor.pool!.usable())!.base + 1n;
  test.ok(takeInTime(fleet, receiver, 1_000, address));
  fleet.run(100);
  fleet.sync(leader, donor);
  fleet.run(100);
  test.strictSame(fleet.ownedBy(address), [receiver.name]);

  fleet.reach = () => true;
  wait(fleet);
  test.equal(fleet.unowned, 0n, 'the census ends when the leader hears the receiver again');
  fleet.checkDisks();
});

void t.test('a takeover from an outdated record omits the blocks of live hosts', async (test) => {
  const { fleet, hosts } = fleetOf(['permanent', 'permanent', 'permanent']);
  const [dead, receiver, newOwner] = hosts;
  dropPackets(fleet, dead, newOwner);
  test.ok(fleet.startContainers(receiver, 1));
  fleet.crash(dead, true);
  fleet.run(100);
  fleet.reportAlive(newOwner);
  test.strictSame(newOwner.pool!.reclaim(fleet.now, dead.name), { done: true });
  test.strictSame(fleet.ownedBy([...receiver.inUse][0]!), [receiver.name]);
});

void t.test(
  'two standbys keep the highest sixteenths, and serve after the only user has failed',
  async (test) => {
    const { fleet, hosts } = fleetOf(Array<Role>(5).fill('permanent'), '10.42.0.0/24');
    const [user, ...others] = hosts;
    use(fleet, [user]);
    test.strictSame(others.flatMap(owned).sort(), ['10.42.0.224/28', '10.42.0.240/28']);
    fleet.crash(user, true);
    fleet.settle();
    for (const host of others) test.ok(fleet.startContainers(host, 4), host.name);
  },
);

void t.test("a standby's block is not cut from a low fragment", async (test) => {
  const { fleet, hosts } = fleetOf(['permanent', 'permanent', 'permanent'], '10.42.0.0/24');
  takeInTime(fleet, hosts[1], 1_000, fleet.options.subnet.base + 40n);
  fleet.release(hosts[1]);
  wait(fleet);
  test.strictSame(owned(hosts[2]), ['10.42.0.240/28']);
});

void t.test('a standby shares the reserve once it has a container', async (test) => {
  for (const user of [1, 2] as const) {
    const { fleet, hosts } = fleetOf(['permanent', 'permanent', 'permanent']);
    wait(fleet);
    use(fleet, [hosts[user]]);
    test.ok(sizeOf(hosts[user]) > 1_024);
    test.equal(sizeOf(hosts[3 - user]!), 256);
  }
});

void t.test('one host can fill a subnet that has standbys', async (test) => {
  const { fleet, hosts } = fleetOf(['permanent', 'permanent', 'permanent'], '10.42.0.0/24');
  wait(fleet);
  test.ok(fleet.startContainers(hosts[0], 254));
});

void t.test('a host gets every free address of the other hosts, however they are scattered', async (test) => {
  for (const role of ['permanent', 'ephemeral'] as const)
    for (const [subnet, size] of [
      ['10.42.0.0/28', 14],
      ['10.42.0.0/24', 254],
    ] as const) {
      const { fleet, hosts } = fleetOf([role, role], subnet);
      const [donor, receiver] = hosts;
      test.ok(fleet.startContainers(donor, size));
      const freed = [...donor.inUse].filter((address) => address % 2n === 0n);
      for (const address of freed) {
        donor.pool!.release(address);
        donor.inUse.delete(address);
      }
      test.ok(fleet.startContainers(receiver, freed.length), `${freed.length} addresses of a ${role} host`);
      test.notOk(fleet.startContainers(receiver, 1));
    }
});

void t.test('a host whose first block is one address asks for more', async (test) => {
  // The broadcast address is of no use to it.
  for (const last of [200n, 255n])
    for (const role of ['permanent', 'ephemeral'] as const) {
      const { fleet, hosts } = fleetOf(['permanent', role], '10.42.0.0/24');
      const [donor, receiver] = hosts;
      const block = { base: fleet.options.subnet.base + last, bits: 0 };
      stateOf(donor.pool!.view).change({ own: subtract([fleet.options.subnet], block) });
      stateOf(receiver.pool!.view).change({ own: [block] });
      wait(fleet);
      if (role === 'permanent' || last === 255n) test.ok(sizeOf(receiver) > 1, 'it asks in advance');
      test.ok(fleet.startContainers(receiver, 20), `a ${role} host with .${last}`);
    }
});

void t.test('a host asks for more if other containers use all its free addresses', async (test) => {
  const { fleet, hosts } = fleetOf(['permanent', 'ephemeral'], '10.42.0.0/20');
  use(fleet, [hosts[1]]);
  const { base } = hosts[1].disk!.saved.allocation.own[0]!;
  hosts[1].pool!.space.setSeen(new Map(Array.from({ length: 32 }, (_, i) => [base + BigInt(i), 'other'])));
  test.ok(fleet.startContainers(hosts[1], 1));
});

void t.test('a removed creator is taken over from its record only if no standby is up', async (test) => {
  for (const isStandbyUp of [true, false]) {
    const { fleet, hosts } = fleetOf(['permanent', 'permanent', 'permanent', 'ephemeral']);
    const [creator, absent, standby, survivor] = hosts;
    wait(fleet);
    for (const host of isStandbyUp ? [creator, absent] : [creator, absent, standby]) fleet.crash(host, true);
    fleet.remove(creator, survivor);
    fleet.settle();
    survivor.pool!.freeRemoved(fleet.now, creator.name);
    test.ok(fleet.startContainers(survivor, 1));
    test.equal(fleet.unowned, isStandbyUp ? 3_584n : 0n);
    fleet.checkDisks();
  }
});

void t.test('a host that has waited for a donor asks as soon as it knows one', async (test) => {
  const { fleet, hosts } = fleetOf(['permanent', 'ephemeral']);
  hosts[1].pool!.setAlive(new Set(['h2']));
  test.notOk(takeInTime(fleet, hosts[1], 4_000));
  fleet.reportAlive(hosts[1]);
  test.ok(takeInTime(fleet, hosts[1], 1_000));
});
