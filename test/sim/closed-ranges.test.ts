/** The pools of closed clusters under seeded faults (range-faults.ts). */
import t from 'tap';
import { IS_SOAK } from '../soak.ts';
import { comeAndGo, recorded, seeded } from './range-faults.ts';
import { RangeFleet } from './range-fleet.ts';

t.setTimeout(1_800_000);
const RUNS = IS_SOAK ? 5_000 : 150;
const SCENARIO = { fleet: RangeFleet, play: comeAndGo };

seeded(
  'no address has two owners among the members, and none is lost',
  RUNS,
  ['took-over', 'freed'],
  SCENARIO,
);

recorded(SCENARIO, [['a host gives no block away that an absent member has taken over too', 1_384_255_422]]);
