/** Builds a released commit from the git history into the cache directory, once. */
import { execFileSync, spawnSync } from 'node:child_process';
import { closeSync, existsSync, mkdirSync, openSync, readFileSync, rmSync, symlinkSync } from 'node:fs';
import { join } from 'node:path';
import { fileURLToPath } from 'node:url';
import { PROGRAM_ROOT } from '../../agent/platform/base/program-root.ts';
import type { Release } from './samples.ts';

const ROOT = fileURLToPath(PROGRAM_ROOT);
/** Under sudo, the checkout belongs to another user. */
const GIT = ['-c', 'safe.directory=*', '-C', ROOT];

/** Why the release cannot be built here; undefined when it can. */
export function buildProblem(release: Release): string | undefined {
  if (spawnSync('git', [...GIT, 'cat-file', '-e', `${release}^{commit}`]).status === 0) return undefined;
  return `git does not find commit ${release}; this test needs a clone with its history`;
}

/** Returns the path of the release's main.js. Test files that run at the same time wait for one build. */
export function buildRelease(release: Release): string {
  mkdirSync(join(ROOT, '.cache'), { recursive: true });
  const lock = openSync(join(ROOT, '.cache', `${release}.lock`), 'w');
  try {
    // The lock belongs to the open file, so it outlasts the flock program.
    execFileSync('flock', ['3'], { stdio: ['ignore', 2, 2, lock] });
    return build(release);
  } finally {
    closeSync(lock);
  }
}

function build(release: Release): string {
  const directory = join(ROOT, '.cache', 'released', release);
  // The build writes this file last.
  if (!existsSync(join(directory, 'build/ready.json'))) {
    rmSync(directory, { recursive: true, force: true });
    mkdirSync(directory, { recursive: true });
    const input = execFileSync('git', [...GIT, 'archive', release], { maxBuffer: Infinity });
    execFileSync('tar', ['-xC', directory], { input });
  }
  // The release shares the checkout's packages for as long as both lock files agree. Otherwise it installs its own.
  const packages = join(directory, 'node_modules');
  if (lockedPackages(directory) !== lockedPackages(ROOT)) rmSync(packages, { recursive: true, force: true });
  else if (!existsSync(packages)) symlinkSync('../../../node_modules', packages);
  execFileSync(process.execPath, ['packaging/ready.js'], { cwd: directory, stdio: ['ignore', 2, 2] });
  return join(directory, 'build/agent/main.js');
}

function lockedPackages(directory: string): string {
  const { packages } = JSON.parse(readFileSync(join(directory, 'package-lock.json'), 'utf8')) as {
    packages: Record<string, unknown>;
  };
  return JSON.stringify({ ...packages, '': undefined });
}
