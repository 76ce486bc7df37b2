/** Runs the histories of consecutive seeds as one test. */
import t from 'tap';
import { loadProgram } from './program.ts';
import type { Program } from './program.ts';
import { runSeeds } from './seeds.ts';

/** A program that has run other histories is already optimised, and much faster than a new one. */
export function campaign(first: number, count: number, given?: Program): void {
  const seeds = `${first}-${first + count - 1}`;
  void t.test(
    `the random histories of the seeds ${seeds} execute every step, and keep the promises`,
    async (test) => {
      const program = given ?? (await loadProgram());
      const failures: string[] = [];
      const onFailure = (text: string): void => {
        failures.push(text);
        // tap prints a subtest only at its end, which a run that exceeds its time limit never reaches.
        process.stderr.write(`${text}\n`);
      };
      test.comment(await runSeeds(first, count, { programOf: () => program, shrinks: true, onFailure }));
      test.equal(failures.join('\n'), '', `npm run history -- 'TEXT' traces a failed history`);
    },
  );
}
