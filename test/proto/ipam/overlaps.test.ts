/** Blocks that two hosts claim, and outdated records that look the same. */
import t from 'tap';
import { intersect, total } from '../../../proto/ipam/block.ts';
import { encodeAllocationRecord } from '../../../proto/ipam/records.ts';
import { stateOf } from '../../sim/range-cluster.ts';
import { dropPackets, fleetOf, restart, restoreDisk, sizeOf, use, wait } from './closed-fleet.ts';

void t.test('after a disk is restored from a backup, one of two owners gives the block up', async (test) => {
  const { fleet, hosts } = fleetOf(['permanent', 'permanent']);
  const [restored, receiver] = hosts;
  const backup = restored.disk;
  use(fleet, [receiver]);
  const { own } = receiver.disk!.saved.allocation;
  restoreDisk(fleet, restored, backup);
  test.equal(total(restored.pool!.usable()), 4_096n - total(own), 'it skips the block at once');
  wait(fleet, 60_000);
  test.strictSame(receiver.disk!.saved.allocation.own, own, 'the receiver keeps it');
  fleet.checkDisks();
});

void t.test('a host confirms its claim although it could not give a block away', async (test) => {
  const { fleet, hosts } = fleetOf(['permanent', 'permanent', 'ephemeral']);
  const [restored, backupHost, receiver] = hosts;
  const backup = restored.disk;
  use(fleet, [receiver]);
  stateOf(receiver.pool!.view).change({ backupHosts: [stateOf(backupHost.pool!.view).asBackupHost] });
  fleet.crash(backupHost, true);
  restoreDisk(fleet, restored, backup);
  wait(fleet, 60_000);
  test.strictSame(fleet.ownedBy([...receiver.inUse][0]!), [receiver.name]);
});

for (const donorIs of ['silent', 'reachable'])
  void t.test(`an outdated record of a ${donorIs} donor takes no block`, async (test) => {
    const { fleet, hosts } = fleetOf(['permanent', 'ephemeral']);
    const [donor, receiver] = hosts;
    const record = stateOf(donor.pool!.view).record();
    use(fleet, [receiver]);
    const { own } = receiver.disk!.saved.allocation;
    // The donor had these blocks on their own, so that its claim wins by its name.
    const outdated = encodeAllocationRecord({ ...record, allocation: { ...record.allocation, own } }, 4);

    restart(fleet, receiver);
    if (donorIs === 'silent') dropPackets(fleet, donor, receiver);
    receiver.pool!.learnAllocation(donor.name, outdated);
    // All later records are lost.
    receiver.pool!.learnAllocation = () => undefined;
    fleet.run(300_000);
    test.strictSame(receiver.pool!.usable(), [], 'the receiver takes it for an overlap');
    test.strictSame(receiver.disk!.saved.allocation.own, own, 'but keeps its blocks');
  });

void t.test('a takeover does not use a block that an absent member turns out to have', async (test) => {
  const { fleet, hosts } = fleetOf(['permanent', 'permanent', 'ephemeral', 'ephemeral']);
  const [dead, newOwner, receiver, witness] = hosts;
  wait(fleet);
  fleet.partition((host) => Number(host === newOwner));
  fleet.settle();
  use(fleet, [receiver]);
  const { own } = receiver.disk!.saved.allocation;
  for (const host of [dead, receiver]) fleet.crash(host, true);
  fleet.settle();
  test.strictSame(newOwner.pool!.reclaim(fleet.now, dead.name), { done: true });
  fleet.pump(newOwner);
  const size = sizeOf(newOwner);
  test.strictSame(intersect(newOwner.pool!.usable(), own), own, 'it has not heard of the transfer');

  fleet.partition(() => 0);
  fleet.sync(witness, newOwner);
  fleet.settle();
  test.strictSame(intersect(newOwner.pool!.usable(), own), [], "the receiver's record stops it");
  test.equal(sizeOf(newOwner), size);
  wait(fleet, 120_000);
  test.strictSame(fleet.ownedBy(own[0]!.base), [newOwner.name], 'it gives nothing up without a confirmation');

  fleet.start(receiver);
  wait(fleet, 60_000);
  test.strictSame(fleet.ownedBy(own[0]!.base), [receiver.name]);
});
