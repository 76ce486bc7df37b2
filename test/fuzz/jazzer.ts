/** Runs Jazzer.js on one target in a child process, and reads its results. */
import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { closeSync, existsSync, mkdirSync, openSync, readFileSync, rmSync } from 'node:fs';
import { resolve } from 'node:path';
import { fetched } from '../runner/tools.ts';
import { TARGETS } from './catalogue.ts';
import type { Share, TargetName, TargetSpec } from './catalogue.ts';

export interface Outcome {
  readonly hasPassed: boolean;
  readonly executions: number;
  /** Undefined if the process has ended before its report, as after a hang. */
  readonly coverage: { readonly lines?: Share; readonly branches: Share } | undefined;
  readonly logFile: string;
  /** The input that has caused the fault. */
  readonly crashFile: string | undefined;
}

const VERSION = '4.0.0';
const JAZZER = `.cache/jazzer-${VERSION}`;
/** The workflows upload this directory after a failure. */
const LOGS = '.cache/logs/fuzz';
const INPUT_MAX_BYTES = 8_192;
/** These limits end an input that never returns, or a leak over many inputs. limits.ts has tighter ones. */
const HANG_MS = 30_000;
const RSS_MAX_MB = 1_536;

export function provideJazzer(): Promise<boolean> {
  return fetched(resolve(JAZZER), `Jazzer.js ${VERSION}`, 'test/runner/jazzer.sh', [VERSION]);
}

/** With 0 seconds, the target only runs its seeds and the corpus of earlier runs. */
export async function runJazzer(name: TargetName, seconds: number): Promise<Outcome> {
  const corpus = `.cache/fuzz/${name}/corpus`;
  const coverageDirectory = `.cache/fuzz/${name}/coverage`;
  const logFile = `${LOGS}/${name}.log`;
  rmSync(coverageDirectory, { recursive: true, force: true });
  for (const directory of [corpus, coverageDirectory, LOGS]) mkdirSync(directory, { recursive: true });

  const command = [
    process.execPath,
    `${JAZZER}/node_modules/@jazzer.js/core/dist/cli.js`,
    'build/test/fuzz/jazzer-child.js',
    corpus,
    ...jazzerOptions(TARGETS[name], coverageDirectory),
    '--',
    ...libFuzzerOptions(name, seconds),
  ];
  const log = openSync(logFile, 'w');
  const child = spawn(`${JAZZER}/with-libc`, command, {
    env: {
      ...process.env,
      OVERLAYD_FUZZ_TARGET: name,
      OVERLAYD_FUZZ_CORPUS: corpus,
      OVERLAYD_FUZZ_COVERAGE: coverageDirectory,
    },
    stdio: ['ignore', log, log],
  });
  const [status] = (await once(child, 'exit')) as [number | null];
  closeSync(log);

  const output = readFileSync(logFile, 'utf8');
  const written = [...output.matchAll(/Test unit written to (\S+)/g)].map(([, file]) => file!);
  return {
    hasPassed: status === 0,
    executions: Number(/^stat::number_of_executed_units: (\d+)/m.exec(output)?.[1] ?? 0),
    coverage: readCoverage(`${coverageDirectory}/coverage-summary.json`),
    logFile,
    crashFile: written.findLast((file) => !file.includes('slow-unit')),
  };
}

function jazzerOptions({ covers, isAsync, isBundled }: TargetSpec, coverageDirectory: string): string[] {
  const hasOwnCoverage = covers.length === 0;
  return [
    ...(isBundled || hasOwnCoverage ? ['--excludes=*'] : covers.map((start) => `--includes=build/${start}`)),
    ...(isAsync ? [] : ['--sync']),
    // The detectors look for injected commands, paths and prototypes, and the parsers reach none of them.
    '--disableBugDetectors=.*',
    `--timeout=${HANG_MS}`,
    ...(hasOwnCoverage ? [] : ['--coverage']),
    `--coverageDirectory=${coverageDirectory}`,
    ...['json-summary', 'lcovonly', 'text'].map((reporter) => `--coverageReporters=${reporter}`),
  ];
}

function libFuzzerOptions(name: TargetName, seconds: number): string[] {
  return [
    seconds === 0 ? '-runs=0' : `-max_total_time=${seconds}`,
    `-max_len=${INPUT_MAX_BYTES}`,
    '-len_control=0',
    '-dict=test/fuzz/edge-values.dict',
    `-rss_limit_mb=${RSS_MAX_MB}`,
    `-artifact_prefix=${LOGS}/${name}-`,
    '-entropic_scale_per_exec_time=1',
    '-print_final_stats=1',
  ];
}

function readCoverage(file: string): Outcome['coverage'] {
  if (!existsSync(file)) return undefined;
  return (JSON.parse(readFileSync(file, 'utf8')) as { total: Outcome['coverage'] }).total;
}
