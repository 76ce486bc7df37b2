/**
 * npm run history -- FIRST-LAST [--no-shrink]    runs the histories of these seeds, and prints the failures
 *                                                and a table of steps. Each verb must have succeeded.
 * npm run history -- SEED | 'TEXT'               traces one history
 *
 * With `--source DIRECTORY`, the hosts run the code of another checkout.
 */
import { resolve } from 'node:path';
import { parseArgs } from 'node:util';
import { runHistory, runSeed } from './history.ts';
import { loadProgram } from './program.ts';
import { describeFailure, runSeeds } from './seeds.ts';

const { values, positionals } = parseArgs({
  options: { source: { type: 'string' }, 'no-shrink': { type: 'boolean' } },
  allowPositionals: true,
});
const [wanted = '1-20'] = positionals;
const program = await loadProgram(values.source && resolve(values.source));
const programOf = () => program;
const print = (line: string): void => void process.stdout.write(`${line}\n`);

function onFailure(text: string): void {
  print(text);
  process.exitCode = 1;
}

const [, first, last] = /^(\d+)-(\d+)$/.exec(wanted) ?? [];
const traced = { programOf, trace: print };
if (last !== undefined) {
  const options = { programOf, shrinks: !values['no-shrink'], onFailure };
  print(await runSeeds(Number(first), Number(last) - Number(first) + 1, options));
} else {
  const { history, failure } = /^\d+$/.test(wanted)
    ? await runSeed(Number(wanted), traced)
    : { history: wanted, failure: await runHistory(wanted, traced) };
  if (failure !== undefined) onFailure(describeFailure(history, failure));
}
