/** The test runner's command line, and the jobs that it asks for. */
import { Argument, Command, InvalidArgumentError } from 'commander';
import { uncommittedFiles } from './changes.ts';
import { readDurations } from './durations.ts';
import { overdueLanding, planGate } from './gate.ts';
import { planQuick } from './quick.ts';
import { isRepeat, jobsOf, matches, shardOf, shortName } from './suites.ts';
import type { Job, Suite } from './suites.ts';

interface Shard {
  readonly number: number;
  readonly count: number;
}

interface Flags extends Partial<Record<'install' | 'full' | 'gate' | 'list' | 'record', true>> {
  readonly shard?: Shard;
  readonly repeat?: number;
}

interface Plan {
  readonly jobs: readonly Job[];
  /** Sentences that explain the choice. */
  readonly notes: readonly string[];
}

const REPEAT_MAX = 1000;

/** Ends the process if the command line is wrong. */
export function parseOptions(argv: readonly string[], root: string): Flags & Plan & { suite: Suite } {
  const command = new Command('npm test --')
    .addArgument(new Argument('<suite>', 'the npm script gives this').choices(['quick', 'full', 'soak']))
    .argument('[patterns...]', 'run only files whose path contains one of these; * stands for any text')
    .option('--install', 'install missing system packages (as root)')
    .option('--gate', 'run the jobs of .ci/run')
    .option('--full', 'run the full suite, as "npm run test:full" does; overrides --gate')
    .option('--shard <K/N>', 'run only part K of N', parseShard)
    .option('--repeat <N>', 'run each file N times, and fail if one run fails', parseRepeat)
    .option('--list', 'print the files in the order of the queue, and run nothing')
    .option('--record', 'save the durations and CPU times, which choose and pace later runs (as root)')
    .parse(argv, { from: 'user' });
  const flags = command.opts<Flags>();
  const [named, patterns] = command.processedArgs as [Suite, string[]];
  let suite = named;
  if (flags.gate) suite = 'gate';
  if (flags.full) suite = 'full';

  const plan = planOf(suite, patterns.length > 0, root);
  const unmatched = patterns.find((pattern) => !plan.jobs.some((job) => matches(job, pattern)));
  if (unmatched !== undefined) {
    const hint = '"npm run test:full -- --list" and "npm run test:soak -- --list" print the files';
    command.error(`No file of this suite matches "${unmatched}". ${hint}.`, { exitCode: 2 });
  }

  const { shard, repeat } = flags;
  const jobs = plan.jobs
    .filter((job) => patterns.length === 0 || patterns.some((pattern) => matches(job, pattern)))
    .filter((job) => shard === undefined || shardOf(job, shard.count) === shard.number)
    .flatMap((job) => (repeat === undefined ? job : repeated(job, repeat)));
  const reminder = overdueLanding(root);
  return { ...flags, suite, jobs, notes: plan.notes.concat(reminder ?? []) };
}

/** The npm command that gives the runner these arguments. */
export function npmCommandOf([suite, ...args]: readonly string[]): string {
  const script = suite === 'quick' ? 'npm test' : `npm run test:${suite}`;
  const quoted = args.map((word) => (/^[\w./=-]+$/.test(word) ? word : `'${word}'`));
  return args.length === 0 ? script : `${script} -- ${quoted.join(' ')}`;
}

function planOf(suite: Suite, hasPatterns: boolean, root: string): Plan {
  if (suite === 'full' || suite === 'soak') return { jobs: jobsOf(suite, root), notes: [] };

  // A pattern may name any file of the full suite, which then runs only once.
  const full = jobsOf('full', root);
  if (hasPatterns) return { jobs: full.filter((job) => !isRepeat(job)), notes: [] };

  if (suite === 'gate') {
    const { jobs, summary } = planGate(full, root);
    return { jobs, notes: [summary] };
  }

  const { jobs, omitted } = planQuick(full, readDurations(root), uncommittedFiles(root));
  const patterns = omitted.map((job) => `${shortName(job)}.test`).join(' ');
  return {
    jobs,
    notes: omitted.length > 0 ? [`Your changes also have slower tests: npm test -- ${patterns}`] : [],
  };
}

function repeated(job: Job, times: number): Job[] {
  return Array.from({ length: times }, (_, index) => ({ ...job, round: index + 1 }));
}

function parseShard(text: string): Shard {
  const [number = 0, count = 0] = /^\d+\/\d+$/.test(text) ? text.split('/').map(Number) : [];
  if (number < 1 || number > count)
    throw new InvalidArgumentError('Expected K/N with K from 1 to N, such as 2/4.');
  return { number, count };
}

function parseRepeat(text: string): number {
  const times = /^\d+$/.test(text) ? Number(text) : 0;
  if (times < 1 || times > REPEAT_MAX)
    throw new InvalidArgumentError(`Expected a number from 1 to ${REPEAT_MAX}.`);
  return times;
}
