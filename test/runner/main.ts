/**
 * The test runner behind `npm test`, `npm run test:full` and `npm run test:soak`. docs/internals/testing.md
 * describes them.
 */
import { readFileSync } from 'node:fs';
import { availableParallelism, getPriority, setPriority } from 'node:os';
import { join } from 'node:path';
import { fileURLToPath } from 'node:url';
import { findRights } from '../../agent/clients/demo/rights.js';
import { testbedProblem } from '../../agent/clients/demo/testbed.ts';
import { PROGRAM_ROOT } from '../../agent/platform/base/program-root.ts';
import { returnToOwner } from '../../packaging/sudo-owner.js';
import { bundleLibraries } from './bundle-libraries.ts';
import { readDurations, writeDurations } from './durations.ts';
import { hasIdleTime } from './idle-time.ts';
import { npmCommandOf, parseOptions } from './options.ts';
import { longestFirst, runQueue } from './queue.ts';
import { reportFile, reportRun, say } from './report.ts';
import type { JobResult } from './report.ts';
import { runFile } from './run-file.ts';
import { openScratch } from './scratch.ts';
import { fastPathOf, jobName, jobsOf, mayUseUserNamespace, shortName, usesRegistry } from './suites.ts';
import type { Job } from './suites.ts';
import { provideTools } from './tools.ts';
import { removeCaches, warmCaches } from './warm-caches.ts';

const ROOT = fileURLToPath(PROGRAM_ROOT);
const CACHE = join(ROOT, '.cache');
/**
 * The longest files of the gate compute for five minutes, and get a fifth of a core beside Docker's tests.
 * Those of the soak suite compute for twenty minutes, and may get only a third of a core.
 */
const LIMIT_SECONDS = { quick: 1200, gate: 2400, full: 2400, soak: 3600 };
/** Warm caches pay off from this number of files with real daemons. */
const WARM_FROM_JOBS = 5;

const argv = process.argv.slice(2);
const options = parseOptions(argv, ROOT);
const { suite, notes } = options;

function environmentOf(job: Job): NodeJS.ProcessEnv {
  const env: NodeJS.ProcessEnv = { OVERLAYD_FAST_PATH: fastPathOf(job), ...process.env };
  if (suite === 'soak') env['OVERLAYD_SOAK'] = '1';
  // With this variable, every start of Node.js reads all certificates.
  if (!usesRegistry(job, ROOT)) delete env['NODE_EXTRA_CA_CERTS'];
  return env;
}

async function runJobs(jobs: readonly Job[]): Promise<JobResult[]> {
  const { signal } = stopping;
  const mayInstall = options.install === true || (suite !== 'quick' && process.env['CI'] === 'true');
  const toolchains = await provideTools(jobs, { cache: CACHE, mayInstall, signal });
  await bundleLibraries(ROOT);
  // A daemon keeps any nice value but 0. Dozens of daemons with a raised priority would starve the tests.
  if (getPriority() === 0) setPriority(1);
  // The soak suite has bounds on the duration of starts.
  const isWarmed =
    suite !== 'soak' && jobs.filter(fastPathOf).length >= WARM_FROM_JOBS && testbedProblem() === undefined;
  if (isWarmed)
    // The tests report a program that does not work.
    await warmCaches().catch((error: Error) => say(`The code caches were not warmed: ${error.message}`));

  const wrapper = jobs.some(mayUseUserNamespace) ? findRights().wrapper : [];
  const cores = availableParallelism();
  const results: JobResult[] = [];
  say(`Running ${jobs.length} ${jobs.length === 1 ? 'file' : `files on ${cores} cores`}.`);
  await runQueue(jobs, { durations, cores, signal, hasIdleTime }, async (job) => {
    const toolchain = toolchains.get(job.variant);
    const log = join(CACHE, 'logs', [shortName(job), job.variant, job.round].filter(Boolean).join('.'));
    const result =
      toolchain === undefined
        ? { passed: 0, failures: [], skips: [`${job.variant} could not be fetched`], seconds: 0 }
        : await runFile({
            wrapper: mayUseUserNamespace(job) ? wrapper : [],
            script: join('build', job.file.replace(/\.ts$/, '.js')),
            variant: job.variant,
            env: { ...environmentOf(job), ...toolchain },
            log,
            limitSeconds: LIMIT_SECONDS[suite],
            signal,
          });
    if (signal.aborted) return;
    if (jobs.length === 1 && toolchain !== undefined) say(readFileSync(`${log}.tap`, 'utf8'));
    results.push({ job, ...result });
    reportFile({ job, ...result }, `[${results.length}/${jobs.length}]`, toolchain && log);
  });
  if (isWarmed) removeCaches();
  return results;
}

function record(results: readonly JobResult[]): void {
  const known = new Set([...jobsOf('full', ROOT), ...jobsOf('soak', ROOT)].map(jobName));
  const recorded = new Map(Object.entries(readDurations(ROOT)).filter(([name]) => known.has(name)));
  // The soak suite runs the gate's files with more cases, so its times would misorder the gate's queue.
  const foreign = new Set(suite === 'soak' ? jobsOf('full', ROOT).map(jobName) : []);
  for (const { job, failures, skips, cpuSeconds, seconds } of results) {
    if (failures.length + skips.length > 0 || foreign.has(jobName(job))) continue;
    if (cpuSeconds === undefined)
      say(`${jobName(job)} was not recorded, because the kernel refused perf_event_open.`);
    else recorded.set(jobName(job), [cpuSeconds, seconds]);
  }
  writeDurations(ROOT, Object.fromEntries(recorded));
}

process.chdir(ROOT);
const stopping = new AbortController();
const durations = readDurations(ROOT);
const queue = longestFirst(options.jobs, durations);
if (options.list) {
  // A reader such as `head` may close the pipe before the list ends.
  process.stdout.on('error', (error: NodeJS.ErrnoException) => {
    if (error.code !== 'EPIPE') throw error;
  });
  for (const job of queue) say(jobName(job));
  for (const note of notes) process.stderr.write(`${note}\n`);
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
    OVERLAYD_SOAK: '',
  });
  const results = await runJobs(queue).finally(() => {
    scratch.close();
    returnToOwner();
  });
  if (stopping.signal.aborted) {
    say(`Interrupted after ${results.length} of ${queue.length} files.`);
    process.exitCode = 130;
  } else {
    if (options.record) record(results);
    const hasPassed = reportRun(results, {
      seconds: process.uptime(),
      areSkipsFailures: process.env['OVERLAYD_TEST'] === 'required',
      command: npmCommandOf(argv),
      notes,
    });
    process.exitCode = hasPassed ? 0 : 1;
  }
}
