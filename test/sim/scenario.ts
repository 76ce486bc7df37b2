import t from 'tap';
import type { Test } from 'tap';
import { testSeeds } from '../seed.ts';
import { IS_SOAK } from '../soak.ts';
import { Simulation } from './simulation.ts';

/**
 * Runs one scenario under several seeds, each as a subtest named after its seed, so that a failure tells what
 * to repeat: OVERLAYD_SEED=N runs that seed alone. The first seed gates a change, and the soak suite runs
 * as many new ones as the list has.
 */
export function scenario(
  name: string,
  seeds: readonly number[],
  play: (test: Test, sim: Simulation) => void,
): void {
  // The machine may be busy: tap's own limit of 30 s is for a quiet one.
  t.setTimeout(1_800_000);
  void t.test(name, (test) => {
    for (const seed of testSeeds(IS_SOAK ? seeds : seeds.slice(0, 1))) {
      void test.test(`seed ${seed}`, (subtest) => {
        const sim = new Simulation(seed);
        play(subtest, sim);
        subtest.comment(`seed ${seed}: ${sim.now} virtual ms, ${sim.network.packets.sent} packets`);
        subtest.end();
      });
    }
    test.end();
  });
}
