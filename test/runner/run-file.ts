/**
 * Runs one compiled test file once, and counts its results. It uses plain Node.js, because `tap run` takes
 * three times the CPU time to start a file, for hooks that no test here uses.
 */
import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { closeSync, mkdirSync, openSync, readFileSync } from 'node:fs';
import { dirname } from 'node:path';
import { countCpuTime } from './cpu-time.ts';
import { countTap } from './tap-count.ts';

export interface FileRun {
  /** The start of the command line, such as the words that enter a user namespace. */
  readonly wrapper?: readonly string[];
  readonly script: string;
  /**
   * tap puts the arguments into the name of a test's directory, so variants that run at once do not share
   * one.
   */
  readonly variant?: string | undefined;
  readonly env: NodeJS.ProcessEnv;
  /**
   * The output goes to LOG.tap and LOG.stderr. Files, unlike pipes, cannot be held open by a leaked process.
   */
  readonly log: string;
  /** The limit only ends a file that hangs. */
  readonly limitSeconds: number;
  readonly signal?: AbortSignal;
  /** The time that the file gets to clean up after `signal`. */
  readonly stopSeconds?: number;
}

export interface FileResult {
  readonly passed: number;
  readonly failures: readonly string[];
  readonly skips: readonly string[];
  readonly seconds: number;
  /** The CPU time of the file and of all processes that it started. */
  readonly cpuSeconds?: number | undefined;
}

/** tap's own limit comes first, because it names the test that hangs. */
const GRACE_SECONDS = 30;
/** The program starts only when its input ends, so that the counter of CPU time sees all its threads. */
const HELD = 'read -r line; exec "$0" "$@" </dev/null';

export async function runFile({
  wrapper = [],
  script,
  variant,
  env,
  log,
  limitSeconds,
  signal,
  stopSeconds = 10,
}: FileRun): Promise<FileResult> {
  mkdirSync(dirname(log), { recursive: true });
  const outputs = [openSync(`${log}.tap`, 'w'), openSync(`${log}.stderr`, 'w')];
  const beganMs = performance.now();
  const child = spawn(
    '/bin/sh',
    ['-c', HELD, ...wrapper, process.execPath, '--enable-source-maps', script, ...(variant ? [variant] : [])],
    {
      env: { ...env, TAP_TIMEOUT: `${limitSeconds}` },
      stdio: ['pipe', ...outputs],
      timeout: (limitSeconds + GRACE_SECONDS) * 1000,
      killSignal: 'SIGKILL',
    },
  );
  for (const fd of outputs) closeSync(fd);
  const readCpuSeconds = countCpuTime(child.pid!);
  child.stdin?.end();
  const stop = (): void => {
    child.kill('SIGTERM');
    // tap handles SIGTERM in the event loop, to which a file that only computes does not return.
    setTimeout(() => child.kill('SIGKILL'), stopSeconds * 1000).unref();
  };
  signal?.addEventListener('abort', stop);
  const [status, endedBy] = (await once(child, 'exit')) as [number | null, string | null];
  signal?.removeEventListener('abort', stop);

  const { passed, failures, skips, complete } = countTap(readFileSync(`${log}.tap`, 'utf8'));
  const times = { seconds: (performance.now() - beganMs) / 1000, cpuSeconds: readCpuSeconds() };
  if (failures.length > 0 || (status === 0 && complete)) return { passed, failures, skips, ...times };
  const ending = endedBy === null ? `exit code ${status}` : `signal ${endedBy}`;
  const failure = `the file ended with ${ending}${complete ? '' : ' without completing its tests'}`;
  return { passed, failures: [failure], skips, ...times };
}
