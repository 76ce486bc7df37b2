/**
 * The seed of a randomised test. It is fixed, so that the result does not depend on luck. OVERLAYD_SEED=N
 * overrides it. The soak suite draws a new seed for each test file and prints it.
 */
import { randomInt } from 'node:crypto';
import tap from 'tap';
import { SeededRng } from '../proto/rng.ts';
import { IS_SOAK } from './soak.ts';

const CHOSEN = chooseSeed();

function chooseSeed(): number | undefined {
  const given = process.env['OVERLAYD_SEED'];
  if (given !== undefined) {
    if (!/^-?\d+$/.test(given)) throw new Error(`OVERLAYD_SEED must be a whole number, not "${given}"`);
    return Number(given);
  }
  if (!IS_SOAK) return undefined;
  const drawn = randomInt(2 ** 31);
  tap.comment(`OVERLAYD_SEED=${drawn} repeats this run`);
  return drawn;
}

/** Returns `fixed`, unless OVERLAYD_SEED or the soak suite chooses another seed. */
export function testSeed(fixed = 1): number {
  return CHOSEN ?? fixed;
}

/** The seeds of a series of runs: `fixed`, as many new ones in the soak suite, or OVERLAYD_SEED alone. */
export function testSeeds(fixed: readonly number[]): readonly number[] {
  if (CHOSEN === undefined) return fixed;
  return IS_SOAK ? fixed.map((_, index) => CHOSEN + index) : [CHOSEN];
}

/** A generator that follows the test's seed. Different streams give different numbers. */
export function testRng(stream = 1): SeededRng {
  return new SeededRng(testSeed(0) + stream);
}
