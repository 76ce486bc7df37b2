/** The flags of `npm run bench:bursts`. */
import { Command, Option } from 'commander';
import { atLeastOne } from '../options.ts';

export interface BurstOptions {
  readonly threads: readonly number[];
  /** Each has the form SOURCE or SOURCE:THREADS, where the source is a directory or a commit. */
  readonly build: readonly string[];
  readonly wireguard: boolean;
  readonly only: readonly string[];
  readonly rounds: number;
  readonly runs: number;
  readonly seconds: number;
  readonly nodeFlags: readonly string[];
}

/** Ends the process after `--help` or a wrong flag. */
export function parseOptions(parts: readonly string[]): BurstOptions {
  return new Command('bench:bursts')
    .description("Times one host's sending and receiving of one encrypted flow.")
    .option(
      '--threads <n,...>',
      'the values of --workers for this checkout; the first is the reference',
      (text) => text.split(',').map(atLeastOne),
      [1, 2],
    )
    .option(
      '--build <source...>',
      'also measure these built checkouts or commits; SOURCE:2 has two threads',
      [],
    )
    .option('--wireguard', 'also measure wireguard-go', false)
    .addOption(
      new Option('--only <part...>', 'bursts of full or 64-byte datagrams, the round trip, or sustained TCP')
        .choices(parts)
        .default(parts, 'all'),
    )
    .option('--rounds <n>', 'the number of bursts for each subject', atLeastOne, 41)
    .option('--runs <n>', 'the number of runs of rtt and tcp for each subject', atLeastOne, 9)
    .option('--seconds <n>', 'the length of such a run', atLeastOne, 1)
    .option(
      '--node-flags <flags>',
      "flags for Node.js; for perf, use '--perf-basic-prof --no-logfile-per-isolate --logfile=/dev/null'",
      (text) => text.split(' ').filter(Boolean),
      [] as string[],
    )
    .parse()
    .opts<BurstOptions>();
}
