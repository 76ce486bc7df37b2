/** The command `npm run fuzz`. docs/internals/fuzzing.md describes the targets and their checks. */
import { readFileSync } from 'node:fs';
import { fileURLToPath } from 'node:url';
import { Argument, Command, InvalidArgumentError } from 'commander';
import { PROGRAM_ROOT } from '../../agent/platform/base/program-root.ts';
import { say } from '../runner/report.ts';
import { TARGETS, TARGET_NAMES, importTarget } from './catalogue.ts';
import type { Share, TargetName } from './catalogue.ts';
import { provideJazzer, runJazzer } from './jazzer.ts';
import type { Outcome } from './jazzer.ts';
import { withLimits } from './limits.ts';

interface Options {
  readonly seconds: number;
  readonly replay?: string;
}

function parseSeconds(text: string): number {
  if (!/^\d+$/.test(text)) throw new InvalidArgumentError('Give a whole number of seconds.');
  return Number(text);
}

function formatShare({ covered, total }: Share): string {
  return `${Math.floor((100 * covered) / total)}% (${covered}/${total})`;
}

function report(name: TargetName, { hasPassed, executions, coverage, logFile, crashFile }: Outcome): void {
  if (coverage !== undefined) {
    const { lines, branches } = coverage;
    const ofLines = lines === undefined ? '' : `lines ${formatShare(lines)}, `;
    say(`${name}: ${executions} executions, ${ofLines}branches ${formatShare(branches)}`);
  }
  if (hasPassed) return;

  process.exitCode = 1;
  if (crashFile === undefined) return say(`${name}: FAILED without an input. See ${logFile}.`);
  say(`${name}: FAILED for the input ${crashFile}. The error is in ${logFile}.`);
  say(`  To repeat it, run "npm run fuzz -- ${name} --replay ${crashFile}".`);
}

async function fuzz(names: readonly TargetName[], seconds: number): Promise<void> {
  if (!(await provideJazzer())) process.exit(1);
  for (const name of names) report(name, await runJazzer(name, seconds));
}

async function replay(name: TargetName, file: string): Promise<void> {
  const module = await importTarget(name);
  const run = withLimits(await module.open(), TARGETS[name]);
  await run(readFileSync(file));
  say(`${name}: the input ${file} passes.`);
}

const command: Command = new Command('npm run fuzz --')
  .addArgument(new Argument('[target...]', 'the targets to run in turn (default: all)').choices(TARGET_NAMES))
  .option(
    '--seconds <n>',
    'the time for each target; 0 only runs the seeds and the corpus',
    parseSeconds,
    300,
  )
  .option('--replay <file>', 'run one input of one target, without the fuzzer')
  .parse();
const chosen = command.args as TargetName[];
const options = command.opts<Options>();

process.chdir(fileURLToPath(PROGRAM_ROOT));
if (options.replay === undefined) await fuzz(chosen.length > 0 ? chosen : TARGET_NAMES, options.seconds);
else if (chosen.length === 1) await replay(chosen[0]!, options.replay);
else command.error('error: --replay needs exactly one target');
