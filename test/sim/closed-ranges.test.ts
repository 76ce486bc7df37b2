/** The pools of closed clusters under seeded faults (range-faults.ts). */
import t from 'tap';
import { IS_SOAK } from '../soak.ts';
import { comeAndGo, playHistory, seeded, upgradeAll } from './range-faults.ts';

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
