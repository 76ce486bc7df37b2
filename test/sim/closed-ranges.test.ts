/** The pools of closed clusters under seeded faults (range-faults.ts). */
import t from 'tap';
import { IS_SOAK } from '../soak.ts';
import { comeAndGo, playHistory, recorded, seeded, upgradeAll } from './range-faults.ts';

t.setTimeout(1_800_000);
const RUNS = IS_SOAK ? 5_000 : 150;

seeded(
  'no address has two owners among the members, and none is lost',
  RUNS,
  ['took-over', 'freed'],
  comeAndGo,
);
seeded('hosts stop using leases one by one, and no address has two owners', RUNS, ['took-over'], upgradeAll);

void t.test('a host with a lease still lists a block that a standby has got', async (test) => {
  for (const { seed, hosts } of [
    { seed: 1_849, hosts: 3 },
    { seed: 4_654, hosts: 4 },
  ])
    test.doesNotThrow(() =>
      playHistory(seed, (fleet) => upgradeAll(fleet, { hosts, isFounderUpgraded: false })),
    );
});

recorded(comeAndGo, [['a host gives no block away that an absent member has taken over too', 1_384_255_422]]);

recorded(upgradeAll, [
  ['a host keeps its lease while its backup host can release it', 293_201_699, 293_212_778],
  ['a host that was taken over ends its lease last', 293_202_833],
  ['the takeovers of a root that has lost its disk stay listed', 293_207_262, 293_212_370, 293_213_170],
  ['a host learns of a takeover that only its new backup host remembers', 293_214_623],
  ['a receiver remembers a transfer that an older host may offer again', 293_208_803],
  ['no host yields to one whose takeover is reported', 293_203_363],
]);

void t.test('a takeover does not repeat a transfer that the receiver has forgotten', async (test) => {
  const events = playHistory(1, (fleet) => {
    const root = fleet.admit('h0', undefined);
    const successor = fleet.admit('h1', undefined, root);
    fleet.settle();
    fleet.startContainers(successor, 1);
    fleet.settle();
    fleet.crash(successor, true);
    fleet.setRole(successor, 'permanent');
    fleet.start(successor);
    const receiver = fleet.admit('h2', 'permanent', root);
    fleet.settle();

    // The root loses its disk before it learns that its block has arrived.
    fleet.take(receiver);
    for (let ms = 0; ms < 10_000 && receiver.pool!.view.allocation.accepted.length === 0; ms++) fleet.run(1);
    fleet.wipe(root);

    // It returns with the new release, and gets a part of that block while the successor is cut off.
    fleet.partition((host) => Number(host === successor));
    fleet.setRole(root, 'permanent');
    fleet.start(root);
    fleet.settle();
    test.ok(fleet.startContainers(root, 1));

    fleet.partition(() => 0);
    fleet.settle();
    test.same(fleet.ownedBy([...root.inUse][0]!), ['h0']);
  });
  test.ok(events.has('took-over'));
});
