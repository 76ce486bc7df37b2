import t from 'tap';
import { SeededRng, below } from '../../proto/rng.ts';
import { testSeed } from '../seed.ts';
import { IS_SOAK } from '../soak.ts';
import { runStorm } from './storm.ts';
import type { StormOptions, StormResult } from './storm.ts';

/**
 * Storms by seed, each with 20 hosts over five virtual minutes. Several files share them, so that they run
 * side by side. The two here have eight fixed seeds. With the six in test/soak/, the soak suite runs 200 new
 * ones. OVERLAYD_SEED=N makes a file begin with seed N.
 */
const SEEDS_PER_FILE = IS_SOAK ? 25 : 4;
/** One of the gate's encrypted storms. */
const REAL_CIPHER_SEED = 3;

export function stormSuite(file: number): void {
  t.setTimeout(1_800_000);
  const first = testSeed(file * SEEDS_PER_FILE + 1);
  const seeds = Array.from({ length: SEEDS_PER_FILE }, (_, i) => first + i);
  void t.test(`seeds ${seeds[0]} to ${seeds.at(-1)}: all agree again, and nothing was ever wrong`, (test) => {
    const agreed: number[] = [];
    for (const seed of seeds) {
      const options = optionsOf(seed);
      const result = runStorm(options);
      test.equal(result.problem, undefined, sayStorm(seed, result));
      agreed.push(result.agreedMs ?? Infinity);
      if (!IS_SOAK || seed !== first) continue;
      test.equal(runStorm(options).traceHash, result.traceHash, `seed ${seed} gives one trace`);
    }
    agreed.sort((a, b) => a - b);
    test.comment(
      `all agree ${agreed[agreed.length >> 1]} ms (median), ${agreed.at(-1)} ms (worst) after the storm`,
    );
    test.end();
  });
}

/** One cluster in four is encrypted, which doubles the cost. One in six of these uses the real cipher. */
function optionsOf(seed: number): StormOptions {
  const rng = new SeededRng(seed).fork('storm');
  const isEncrypted = below(rng, 4) === 0;
  const cipher = seed === REAL_CIPHER_SEED || below(rng, 6) === 0 ? 'aes' : 'cheap';
  const encrypt = isEncrypted ? cipher : 'none';
  return { seed, hosts: 20, minutes: 5, calmMs: 90_000, encrypt };
}

/** What is needed to see it again. */
export function sayStorm(seed: number, { problem, script, traceHash }: StormResult): string {
  const trace = `seed ${seed}, trace ${traceHash.slice(0, 16)}`;
  return problem === undefined ? trace : `${trace}: ${problem}; script ${JSON.stringify(script)}`;
}
