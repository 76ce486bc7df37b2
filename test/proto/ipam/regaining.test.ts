/** A host whose ranges were taken over gets the addresses of its running containers back. */
import t from 'tap';
import { anyHolds } from '../../../proto/ipam/block.ts';
import { POOL } from '../../sim/range-cluster.ts';
import { dropPackets, fleetOf, restart, sizeOf, use, wait } from './closed-fleet.ts';
import { takeInTime } from './pool-cluster.ts';

t.setTimeout(600_000);

/** The VM is down, and the server has taken its ranges over. */
function takenOver({ subnet = '10.42.0.0/20', containers = 3, hasMacvlan = false } = {}) {
  const { fleet, hosts } = fleetOf(['permanent', 'ephemeral', 'ephemeral'], subnet);
  const [server, vm, other] = hosts;
  fleet.keepsContainers = true;
  fleet.startContainers(vm, containers);
  for (let i = 0; i < (hasMacvlan ? 3 : 0); i++) {
    vm.pool!.dockerBlock(fleet.now, 8, 8);
    fleet.settle();
  }
  wait(fleet);
  fleet.crash(vm, true);
  fleet.settle();
  server.pool!.reclaim(fleet.now, vm.name);
  fleet.settle();
  return { fleet, server, vm, other, addresses: [...vm.inUse] };
}

void t.test('a host regains all its addresses, and few others', async (test) => {
  for (const subnet of ['10.42.0.0/24', '10.42.0.0/16', 'fd00:42::/64']) {
    const { fleet, vm, addresses } = takenOver({ subnet, containers: 40 });
    const [size, { incarnation }] = [sizeOf(vm), vm.disk!.saved];
    fleet.start(vm);
    wait(fleet);
    test.not(vm.disk!.saved.incarnation, incarnation);
    test.strictSame(vm.pool!.space.used, new Set(addresses), subnet);
    test.ok(addresses.every((address) => fleet.ownedBy(address).join() === vm.name));
    test.ok(sizeOf(vm) <= 2 * size);
    test.strictSame(vm.duplicates, []);
  }
});

void t.test('only an address that the new owner has allocated is a duplicate', async (test) => {
  const { fleet, server, vm, addresses } = takenOver();
  server.pool!.take(fleet.now, addresses[1]);
  fleet.start(vm);
  wait(fleet);
  test.strictSame(vm.duplicates, [addresses[1]]);
  test.strictSame([...vm.pool!.space.reclaimed], [addresses[1]]);
  restart(fleet, vm);
  wait(fleet);
  test.equal(vm.duplicates.length, 2, 'the next run reports it again');
  vm.pool!.release(addresses[1]!);
  wait(fleet, 120_000);
  test.equal(vm.duplicates.length, 2, 'the reports end when the address is released');
});

void t.test('a single refusal reports no duplicate', async (test) => {
  const { fleet, server, vm, addresses } = takenOver({ containers: 1 });
  server.pool!.space.setSeen(new Map([[addresses[0]!, 'h3']]));
  fleet.start(vm);
  fleet.settle(1_500);
  test.equal(vm.pool!.space.reclaimed.size, 1);
  server.pool!.space.setSeen(new Map());
  wait(fleet);
  test.strictSame([vm.duplicates, fleet.ownedBy(addresses[0]!)], [[], [vm.name]]);
});

void t.test('neither silence nor the refusals of a static address report a duplicate', async (test) => {
  const { fleet, server, vm, addresses } = takenOver();
  dropPackets(fleet, vm, server);
  fleet.start(vm);
  fleet.settle();
  const { session } = vm.pool!.view;
  for (let i = 0; i < 100; i++) {
    vm.pool!.handleMessage(fleet.now, server.name, {
      kind: 'refuse',
      pool: POOL,
      session,
      reason: 'address-taken',
    });
    fleet.run(700);
  }
  test.strictSame(vm.pool!.take(fleet.now, addresses[0]), { reason: 'used' });
  fleet.reach = () => true;
  fleet.sync(vm, server);
  test.ok(
    takeInTime(fleet, vm, 10_000, fleet.options.subnet.base + 10n),
    'a static address arrives meanwhile',
  );
  wait(fleet);
  test.strictSame([vm.duplicates, vm.pool!.space.reclaimed.size], [[], 0]);
});

void t.test('a donor gives the blocks of a host that may return last', async (test) => {
  const { fleet, other, addresses } = takenOver();
  use(fleet, [other]);
  test.notOk(addresses.some((address) => anyHolds(other.pool!.view.allocation.own, address)));
});

void t.test('a host regains the block of its Docker, unless a part of it is in use', async (test) => {
  for (const isUsed of [false, true]) {
    const { fleet, server, vm } = takenOver({ hasMacvlan: true });
    const { docker } = vm.disk!.saved.allocation;
    if (isUsed) server.pool!.take(fleet.now, docker[0]!.base + 77n);
    dropPackets(fleet, vm, server);
    fleet.start(vm);
    fleet.settle();
    fleet.reach = () => true;
    restart(fleet, vm);
    wait(fleet);
    test.strictSame(vm.disk!.saved.allocation.docker, isUsed ? [] : [docker[0]]);
    test.equal(fleet.events.has('docker-lost'), isUsed);
  }
});

void t.test('a host that has lost its range file regains the addresses of its containers', async (test) => {
  const { fleet, hosts } = fleetOf(['permanent', 'ephemeral']);
  use(fleet, hosts);
  fleet.crash(hosts[1], false, true);
  fleet.start(hosts[1]);
  wait(fleet, 60_000);
  test.strictSame(fleet.ownedBy([...hosts[1].inUse][0]!), ['h2']);
});
