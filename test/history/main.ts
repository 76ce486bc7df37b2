/**
 * npm run history -- FIRST-LAST [--no-shrink]    runs the histories of these seeds, and prints the failures
 * npm run history -- SEED | 'TEXT'               traces one history
 *
 * With `--source DIRECTORY`, the hosts run the code of another checkout.
 */
import { resolve } from 'node:path';
import { parseArgs } from 'node:util';
import { generate } from './generator.ts';
import { runHistory, shrink } from './history.ts';
import { loadProgram } from './program.ts';
import { Broken } from './promises.ts';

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

const [, first, last] = /^(\d+)-(\d+)$/.exec(wanted) ?? [];
if (last === undefined) {
  const history = /^\d+$/.test(wanted) ? generate(Number(wanted)) : wanted;
  const failure = await runHistory(history, { programOf, trace: print });
  if (failure !== undefined) report(history, failure);
}
for (let seed = Number(first); seed <= Number(last); seed++) {
  const failure = await runHistory(generate(seed), { programOf });
  if (failure === undefined) continue;
  if (values['no-shrink']) report(`seed ${seed}`, failure);
  else report(...(await shrink(generate(seed), failure, { programOf })));
}
