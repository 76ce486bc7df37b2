/**
 * Runs one compiled test file once, and counts its results. It uses plain Node.js, because `tap run` takes three times
 * the CPU time to start a file, for hooks that no test here uses.
 */
import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { closeSync, mkdirSync, openSync, readFileSync } from 'node:fs';
import { dirname } from 'node:path';
import { countTap } from './tap-count.ts';

export interface FileRun {
  /** The Node.js program. */
  readonly node: string;
  readonly script: string;
  /** tap puts the arguments into the name of a test's directory, so variants that run at once do not share one. */
  readonly variant?: string | undefined;
  readonly env: NodeJS.ProcessEnv;
  /** The output goes to LOG.tap and LOG.stderr. Files, unlike pipes, cannot be held open by a leaked process. */
  readonly log: string;
  /** The limit only ends a file that hangs. */
  readonly limitSeconds: number;
  readonly signal?: AbortSignal;
}

export interface FileResult {
  readonly passed: number;
  readonly failures: readonly string[];
  readonly skips: readonly string[];
  readonly seconds: number;
}

/** tap's own limit comes first, because it names the test that hangs. */
const GRACE_SECONDS = 30;

export async function runFile({
  node,
  script,
  variant,
  env,
  log,
  limitSeconds,
  signal,
}: FileRun): Promise<FileResult> {
  mkdirSync(dirname(log), { recursive: true });
  const outputs = [openSync(`${log}.tap`, 'w'), openSync(`${log}.stderr`, 'w')];
  const beganMs = performance.now();
  const child = spawn(node, ['--enable-source-maps', script, ...(variant ? [variant] : [])], {
    env: { ...env, TAP_TIMEOUT: `${limitSeconds}` },
    stdio: ['ignore', ...outputs],
    timeout: (limitSeconds + GRACE_SECONDS) * 1000,
    killSignal: 'SIGKILL',
  });
  for (const fd of outputs) closeSync(fd);
  const stop = (): boolean => child.kill('SIGTERM');
  signal?.addEventListener('abort', stop);
  const [status, endedBy] = (await once(child, 'exit')) as [number | null, string | null];
  signal?.removeEventListener('abort', stop);

  const { passed, failures, skips, complete } = countTap(readFileSync(`${log}.tap`, 'utf8'));
  const seconds = (performance.now() - beganMs) / 1000;
  if (failures.length > 0 || (status === 0 && complete)) return { passed, failures, skips, seconds };
  const ending = endedBy === null ? `exit code ${status}` : `signal ${endedBy}`;
  const failure = `the file ended with ${ending}${complete ? '' : ' without completing its tests'}`;
  return { passed, failures: [failure], skips, seconds };
}
