/** Runs the histories of consecutive seeds as one test. */
import t from 'tap';
import { generate } from './generator.ts';
import { runHistory, shrink } from './history.ts';
import { loadProgram } from './program.ts';

/** Shrinking takes as long as dozens of histories. */
const FAILURES_MAX = 5;

export async function campaign(firstSeed: number, count: number): Promise<void> {
  const program = await loadProgram();
  const options = { programOf: () => program };
  await t.test(`${count} random histories from seed ${firstSeed} keep the promises`, async (test) => {
    const failures: string[] = [];
    for (let seed = firstSeed; seed < firstSeed + count && failures.length < FAILURES_MAX; seed++) {
      const failure = await runHistory(generate(seed), options);
      if (failure === undefined) continue;
      const [history, { message }] = await shrink(generate(seed), failure, options);
      failures.push(`seed ${seed}: ${message}. Trace it with: npm run history -- '${history}'`);
    }
    test.strictSame(failures, []);
  });
}
