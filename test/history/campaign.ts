/** Runs the histories of consecutive seeds as one test. */
import { execFile } from 'node:child_process';
import { fileURLToPath } from 'node:url';
import t from 'tap';

const MAIN = fileURLToPath(new URL('main.js', import.meta.url));

/** The histories run in their own process, because tap slows down every promise. */
export function campaign(firstSeed: number, count: number): void {
  const seeds = `${firstSeed}-${firstSeed + count - 1}`;
  void t.test(
    `the random histories of the seeds ${seeds} execute every step, and keep the promises`,
    (test) => {
      execFile(process.execPath, [MAIN, seeds], (error, output) => {
        test.comment(output);
        test.error(error, `npm run history -- 'TEXT' traces a failed history`);
        test.end();
      });
    },
  );
}
