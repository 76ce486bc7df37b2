/**
 * npm run history -- FIRST-LAST [--no-shrink]    runs the histories of these seeds, and prints the failures
 *                                                and a table of steps. Each verb must have succeeded.
 * npm run history -- SEED | 'TEXT'               traces one history
 *
 * With `--source DIRECTORY`, the hosts run the code of another checkout.
 */
import { resolve } from 'node:path';
import { parseArgs } from 'node:util';
import { runHistory, runSeed, shrink } from './history.ts';
import { loadProgram } from './program.ts';
import { Broken } from './promises.ts';
import { Tally } from './tally.ts';

const { values, positionals } = parseArgs({
  options: { source: { type: 'string' }, 'no-shrink': { type: 'boolean' } },
  allowPositionals: true,
});
const [wanted = '1-20'] = positionals;
const program = await loadProgram(values.source && resolve(values.source));
const programOf = () => program;
const print = (line: string): void => void process.stdout.write(`${line}\n`);

function report(history: string, failure: Error): void {
  print(`${history}\n    ${failure instanceof Broken ? failure.message : failure.stack}`);
  process.exitCode = 1;
}

async function runCampaign(first: number, last: number): Promise<void> {
  const tally = new Tally();
  for (let seed = first; seed <= last; seed++) {
    const { history, failure } = await runSeed(seed, { programOf }, tally);
    if (failure === undefined) continue;
    if (values['no-shrink']) report(history, failure);
    else report(...(await shrink(history, failure, { programOf })));
  }
  print(tally.table());
  if (tally.neverExecuted().length === 0) return;
  print(`These steps never succeeded: ${tally.neverExecuted().join(', ')}`);
  process.exitCode = 1;
}

const [, first, last] = /^(\d+)-(\d+)$/.exec(wanted) ?? [];
const traced = { programOf, trace: print };
if (last !== undefined) await runCampaign(Number(first), Number(last));
else {
  const { history, failure } = /^\d+$/.test(wanted)
    ? await runSeed(Number(wanted), traced)
    : { history: wanted, failure: await runHistory(wanted, traced) };
  if (failure !== undefined) report(history, failure);
}
