/** The test runner behind `npm test`, `npm run test:full` and `npm run test:soak`. CONTRIBUTING.md describes them. */
import { readFileSync } from 'node:fs';
import { availableParallelism } from 'node:os';
import { join } from 'node:path';
import { fileURLToPath } from 'node:url';
import { Argument, Command } from 'commander';
import { PROGRAM_ROOT } from '../../agent/platform/base/program-root.ts';
import { longestFirst, readDurations, runQueue, writeDurations } from './queue.ts';
import { reportFile, reportRun, say } from './report.ts';
import type { JobResult } from './report.ts';
import { runFile } from './run-file.ts';
import { openScratch } from './scratch.ts';
import { fastPathOf, isQuick, jobName, jobsOf, matches, testFiles } from './suites.ts';
import type { Job, Suite, Variant } from './suites.ts';
import { provideQuickTools, provideRuntimes, provideSystemPackages, toolchainOf } from './tools.ts';
import type { Toolchain } from './tools.ts';

const ROOT = fileURLToPath(PROGRAM_ROOT);
const CACHE = join(ROOT, '.cache');
const LIMIT_SECONDS = 1200;

const command = new Command('npm test --')
  .addArgument(new Argument('<suite>', 'the npm script gives this').choices(['quick', 'full', 'soak']))
  .argument('[patterns...]', 'run only files whose path contains one of these; * stands for any text')
  .option('--install', 'install missing system packages (full and soak suites, as root)')
  .option('--rest', 'leave out the files that "npm test" runs')
  .option('--list', 'print the files in the order of the queue, and run nothing')
  .option('--record', 'save the durations, which decide the order of later runs')
  .parse();
const options = command.opts<Partial<Record<'install' | 'rest' | 'list' | 'record', true>>>();
const [suite, patterns] = command.processedArgs as [Suite, string[]];

function chooseJobs(): Job[] {
  if (patterns.length === 0) return jobsOf(options.rest ? 'rest' : suite, ROOT);
  // With a pattern, `npm test` runs any gating file, and each only once.
  const candidates =
    suite === 'quick'
      ? jobsOf('full', ROOT).filter(({ variant }) => variant === undefined || variant === 'docker-newest')
      : jobsOf(options.rest ? 'rest' : suite, ROOT);
  const unmatched = patterns.find((pattern) => !candidates.some((job) => matches(job, pattern)));
  if (unmatched !== undefined) {
    const hint = '"npm run test:full -- --list" and "npm run test:soak -- --list" print the files';
    command.error(`No file of this suite matches "${unmatched}". ${hint}.`, { exitCode: 2 });
  }
  return candidates.filter((job) => patterns.some((pattern) => matches(job, pattern)));
}

async function prepare(jobs: readonly Job[]): Promise<Map<Variant | undefined, Toolchain | undefined>> {
  const mayInstall = suite !== 'quick' && (options.install === true || process.env['CI'] === 'true');
  if (!jobs.every(isQuick)) await provideSystemPackages(mayInstall);
  if (!stopping.signal.aborted) await provideQuickTools(CACHE);
  if (!stopping.signal.aborted) await provideRuntimes(jobs, CACHE);
  const toolchains = new Map<Variant | undefined, Toolchain | undefined>();
  for (const variant of new Set(jobs.map((job) => job.variant)))
    if (!stopping.signal.aborted) toolchains.set(variant, await toolchainOf(variant, CACHE));
  return toolchains;
}

async function runJobs(jobs: readonly Job[]): Promise<JobResult[]> {
  const toolchains = await prepare(jobs);
  const slots = availableParallelism();
  const results: JobResult[] = [];
  say(`Running ${jobs.length} ${jobs.length === 1 ? 'file' : `files, ${slots} at a time`}.`);
  await runQueue(jobs, slots, stopping.signal, async (job) => {
    const toolchain = toolchains.get(job.variant);
    const log = join(
      CACHE,
      'logs',
      jobName(job)
        .replaceAll(/^test\/|\.test\.ts|\)/g, '')
        .replace(' (', '.'),
    );
    const result =
      toolchain === undefined
        ? { passed: 0, failures: [], skips: [`${job.variant} could not be fetched`], seconds: 0 }
        : await runFile({
            node: toolchain.node,
            script: join('build', job.file.replace(/\.ts$/, '.js')),
            variant: job.variant,
            env: { OVERLAYD_FAST_PATH: fastPathOf(job), ...process.env, ...toolchain.env },
            log,
            limitSeconds: LIMIT_SECONDS,
            signal: stopping.signal,
          });
    if (stopping.signal.aborted) return;
    if (jobs.length === 1 && toolchain !== undefined) say(readFileSync(`${log}.tap`, 'utf8'));
    results.push({ job, ...result });
    reportFile({ job, ...result }, `[${results.length}/${jobs.length}]`, toolchain && log);
  });
  return results;
}

function record(results: readonly JobResult[]): void {
  const files = new Set(testFiles(ROOT));
  const before = Object.entries(readDurations(ROOT)).filter(([file]) => files.has(file));
  const complete = results.filter(({ failures, skips }) => failures.length + skips.length === 0);
  const measured = complete.map(({ job, seconds }) => [job.file, seconds] as const);
  writeDurations(ROOT, Object.fromEntries([...before, ...measured]));
}

process.chdir(ROOT);
const stopping = new AbortController();
const queue = longestFirst(chooseJobs(), readDurations(ROOT));
if (options.list) {
  for (const job of queue) say(jobName(job));
} else {
  for (const signal of ['SIGINT', 'SIGTERM', 'SIGHUP']) process.on(signal, () => stopping.abort());
  const scratch = openScratch();
  Object.assign(process.env, {
    NO_COLOR: '1',
    TMPDIR: scratch.directory,
    XDG_CACHE_HOME: CACHE,
    npm_config_cache: join(CACHE, 'npm'),
    // Limits on waiting exist to end a test that hangs, so they must allow for a busy machine.
    OVERLAYD_PATIENCE: process.env['OVERLAYD_PATIENCE'] ?? '4',
    OVERLAYD_SOAK: suite === 'soak' ? '1' : '',
  });
  const results = await runJobs(queue).finally(() => scratch.close());
  if (stopping.signal.aborted) {
    say(`Interrupted after ${results.length} of ${queue.length} files.`);
    process.exitCode = 130;
  } else {
    if (options.record) record(results);
    const hasPassed = reportRun(results, process.uptime(), process.env['OVERLAYD_TEST'] === 'required');
    process.exitCode = hasPassed ? 0 : 1;
  }
}
