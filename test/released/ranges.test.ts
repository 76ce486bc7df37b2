/**
 * Address ranges beside hosts of release 0.3.0: its pool under simulated faults, and its daemon through an
 * upgrade.
 */
import tap from 'tap';
import type { Test } from 'tap';
import type { Daemon } from '../../agent/demo/hosts.ts';
import { until } from '../../agent/demo/process.ts';
import { testbedProblem } from '../../agent/demo/testbed.ts';
import { endOf, merge } from '../../proto/ipam/block.ts';
import type { Block } from '../../proto/ipam/block.ts';
import { testbedFor } from '../netns/cluster.ts';
import { rootTest } from '../netns/guard.ts';
import { addressOn, ownedBy, rangesOn } from '../netns/range-owners.ts';
import { WAIT_MS, invite, startAlone } from '../netns/tokens.ts';
import { fleetOf, restoreDisk, use, wait } from '../proto/ipam/closed-fleet.ts';
import { recorded, seeded, upgradeAll } from '../sim/range-faults.ts';
import type { RangeFleet } from '../sim/range-fleet.ts';
import { IS_SOAK } from '../soak.ts';
import { buildProblem, buildRelease } from './build.ts';
import { releasedPoolClass } from './released-pool.ts';

tap.setTimeout(1_800_000);

const RELEASE = '762d6c3';

async function upgrade(t: Test, program: string): Promise<void> {
  const { testbed, daemons } = testbedFor(t);
  const addresses: string[] = [];
  const allocate = async (daemon: Daemon, peers: number): Promise<Daemon> => {
    await daemon.ready(peers);
    addresses.push(await addressOn(daemon));
    return daemon;
  };
  const add = async (inviter: Daemon, options = {}): Promise<Daemon> =>
    allocate(
      await startAlone(daemons, testbed.addHost(), ['--join', (await invite(inviter)).token], options),
      1,
    );
  const restart = async (daemon: Daemon, options = {}): Promise<Daemon> => {
    await daemon.stop();
    return allocate(await startAlone(daemons, daemon.host, [], options), 1);
  };
  let first = await allocate(await startAlone(daemons, testbed.addHost(), ['--init'], { program }), 0);
  let second = await add(first, { program });
  const current = await add(first);
  await ownedBy(second, ['h1', 'h2', 'h3']);

  first = await restart(first);
  second = await restart(second);
  await until('no host has a backup host', WAIT_MS, async () =>
    (await rangesOn(current)).every(({ guardians }) => guardians.length === 0),
  );
  await ownedBy(current, ['h1', 'h2', 'h3']);

  const older = await add(current, { program });
  await ownedBy(older, ['h1', 'h2', 'h3', 'h4']);
  const [backupHost] = (await rangesOn(older)).find(({ host }) => host === 'h4')!.guardians;
  const others = [first, second, current].filter(({ host }) => host.name !== backupHost);
  t.match(await older.client('peers', 'rm', backupHost!), { status: 0, stdout: /overlay are free/ });
  const names = [...others.map(({ host }) => host.name), 'h4'];
  await ownedBy(older, names);
  await restart(older, { program });
  await ownedBy(await restart(others[0]!, { program }), names);
  t.equal(
    new Set(addresses).size,
    8,
    'hosts of both releases allocate, also after a removal and a downgrade',
  );
}

rootTest(
  'a closed cluster of 0.3.0 is upgraded, and admits a host of 0.3.0',
  testbedProblem()?.message ?? buildProblem(RELEASE),
  (t) => upgrade(t, buildRelease(RELEASE)),
);

if (buildProblem(RELEASE) === undefined) {
  const released = await releasedPoolClass(buildRelease(RELEASE));
  const title = 'pools of 0.3.0 are upgraded one by one, and no address has two owners';
  const play = (fleet: RangeFleet): void => {
    fleet.olderPoolClass = released;
    upgradeAll(fleet);
  };
  seeded(title, IS_SOAK ? 5_000 : 60, ['took-over'], play);

  recorded(play, [
    ['a host keeps its lease while its backup host can release it', 1_011_734_091],
    ['a host keeps its lease if a host without one has taken it over', 1_011_735_883],
    ['an outdated record takes no block from a host', 1_459_694_130],
    ['a replica that an outdated record has brought back is not taken over', 1_322_155_967],
  ]);

  void tap.test('a host of 0.3.0 confirms its claim on a block of a restored host', async (t) => {
    for (const isInUse of [false, true]) {
      const { fleet, hosts } = fleetOf(['permanent', 'permanent']);
      const [backupHost, restored] = hosts;
      fleet.olderPoolClass = released;
      const older = fleet.admit('older', undefined, backupHost);
      wait(fleet);
      use(fleet, [older]);
      const [block] = older.disk!.saved.allocation.own as [Block];
      // The query names the last address, which the older host either transfers or refuses.
      if (isInUse) t.ok(fleet.take(older, endOf(block) - 1n));

      const { saved, used } = restored.disk!;
      const allocation = { ...saved.allocation, own: merge([...saved.allocation.own, block]) };
      restoreDisk(fleet, restored, { saved: { ...saved, allocation }, used });
      t.throws(() => fleet.checkDisks(), /two disks own an address/);
      wait(fleet, 60_000);
      t.doesNotThrow(() => fleet.checkDisks());
      for (const address of older.inUse) t.strictSame(fleet.ownedBy(address), ['older']);
    }
  });
}
