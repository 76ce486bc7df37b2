/** Runs the source of release 0.4.0 on the simulator of test/history. */
import { join } from 'node:path';
import t from 'tap';
import { CASES } from '../history/cases.ts';
import { runHistory } from '../history/history.ts';
import { loadProgram } from '../history/program.ts';
import { PROMISES } from '../history/promises.ts';
import { buildProblem, buildRelease } from './build.ts';

const skip = buildProblem('a1cfed7') ?? false;
const loadRelease = () => loadProgram(join(buildRelease('a1cfed7'), '../../..'));

await t.test('the model detects the faults of 0.4.0', { skip }, async (test) => {
  const released = await loadRelease();
  for (const [title, promise, history] of CASES) {
    const failure = await runHistory(history, { programOf: () => released });
    test.match(failure?.message, PROMISES[promise], `0.4.0 fails: ${title}`);
  }
});
