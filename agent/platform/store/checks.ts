/** Checks the state directory: its type, permissions, mode, free space and format number. */
import { accessSync, constants, statSync, statfsSync } from 'node:fs';
import type { Stats } from 'node:fs';
import { dirname } from 'node:path';
import type { OverlaydError } from '../base/errors.ts';
import type { Finding } from '../base/findings/finding.ts';
import { quoted } from '../base/shell.ts';
import { setting } from '../base/setting.ts';
import { checkFormat } from './format-file.ts';

const SPACE_MIN_BYTES = 1 << 20;
const SPACE_SCARCE_BYTES = 64 << 20;

/** A missing directory is fine, because the daemon creates it, but its file system must have space. */
export function checkStateDir(path: string): Finding[] {
  let stat: Stats;
  try {
    stat = statSync(path);
  } catch (error) {
    return (error as NodeJS.ErrnoException).code === 'ENOENT' ? checkSpace(path) : notWritable(path, error);
  }
  if (!stat.isDirectory())
    return finding(
      'error',
      `${path} is not a directory`,
      `Remove it, or set another ${setting('state-dir')}.`,
    );
  return [...checkAccess(path), ...checkMode(path, stat.mode), ...checkSpace(path), ...checkNumber(path)];
}

function checkNumber(path: string): Finding[] {
  try {
    checkFormat(path);
    return [];
  } catch (error) {
    const { message, hint = '' } = error as OverlaydError;
    return finding('error', message, hint);
  }
}

function checkAccess(path: string): Finding[] {
  try {
    accessSync(path, constants.W_OK | constants.X_OK);
    return [];
  } catch (error) {
    return notWritable(path, error);
  }
}

function notWritable(path: string, error: unknown): Finding[] {
  const { code, message } = error as NodeJS.ErrnoException;
  const fix =
    code === 'EROFS'
      ? `Mount its file system read-write, or set another ${setting('state-dir')}.`
      : 'Run as its owner, or as root.';
  return finding('error', `${path} is not writable: ${message}`, fix);
}

function checkMode(path: string, mode: number): Finding[] {
  if ((mode & 0o077) === 0) return [];
  const shown = (mode & 0o777).toString(8).padStart(4, '0');
  const what = `${path} is accessible to other users (mode ${shown}), but holds this host's identity and keys`;
  return finding('warn', what, `chmod 700 ${quoted(path)}`);
}

function checkSpace(path: string): Finding[] {
  const free = freeBytes(path);
  if (free >= SPACE_SCARCE_BYTES) return [];
  const what = `only ${Math.floor(free / 1024)} KiB are free on the file system of ${path}`;
  const fix = 'Free disk space: keys, identity and endpoints are stored there.';
  return finding(free < SPACE_MIN_BYTES ? 'error' : 'warn', what, fix);
}

/** Uses the nearest parent directory that can be examined. */
function freeBytes(path: string): number {
  try {
    const { bavail, bsize } = statfsSync(path);
    return bavail * bsize;
  } catch {
    return dirname(path) === path ? Infinity : freeBytes(dirname(path));
  }
}

function finding(severity: Finding['severity'], what: string, fix: string): Finding[] {
  return [{ check: 'state-dir', severity, what, cure: fix }];
}
