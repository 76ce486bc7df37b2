/**
 * Logs in to a host, and starts the host's end of a link there.
 *
 * The remote command is fixed, so a user's text never meets the host's shell. The user's SSH configuration
 * applies, except for what would lend the host something of this machine, or would disturb the streams.
 */
import { spawn } from 'node:child_process';
import { closeSync, openSync } from 'node:fs';
import type { Duplex, Readable } from 'node:stream';
import { setTimeout as sleep } from 'node:timers/promises';
import { HOST_END } from './hidden-command.ts';
import { GREETING, PROTOCOL, transportOf } from './protocol.ts';
import { loginError, protocolError, startError } from './ssh-errors.ts';

const FLAGS = ['-T', '-a', '-x', '-oClearAllForwardings=yes', '-oTunnel=no', '-oRemoteCommand=none'];
const BATCH = '-oBatchMode=yes';
const QUIET = { flags: ['-oConnectTimeout=5'], limitMs: 30_000 };
/** The user may have to type a password. */
const LOUD = { flags: ['-oConnectTimeout=15'], limitMs: 180_000 };
/** A shared connection that stays in the background keeps the pipe of the messages open. */
const LAST_WORDS_MS = 500;
const KEPT_LENGTH = 4096;

export interface Login {
  readonly host: string;
  readonly destination: string;
  /** Never prompt. */
  readonly isQuiet: boolean;
  readonly environment: Readonly<Record<string, string | undefined>>;
  /** Ends `ssh`, during the login or later. */
  readonly signal: AbortSignal;
}

/** Destroying the result ends `ssh`. Throws OverlaydError. */
export async function logIn(login: Login): Promise<Duplex> {
  const { destination, isQuiet, environment, signal } = login;
  const { flags, limitMs } = isQuiet ? QUIET : LOUD;
  const batch = isQuiet || !canPrompt(environment) ? [BATCH] : [];
  // The ssh of a jump host does not get these flags, but it cannot prompt without a terminal.
  const ssh = spawn('ssh', [...FLAGS, ...flags, ...batch, '--', destination, `overlayd ${HOST_END}`], {
    env: { ...environment, ...(isQuiet && { SSH_ASKPASS_REQUIRE: 'never' }) },
    detached: isQuiet,
  });
  const end = (): void => {
    signal.removeEventListener('abort', end);
    ssh.kill();
    for (const stream of [ssh.stdin, ssh.stdout, ssh.stderr]) stream.destroy();
  };
  signal.addEventListener('abort', end);

  let messages = '';
  ssh.stderr.setEncoding('utf8').on('data', (text: string) => {
    messages = (messages + text).slice(-KEPT_LENGTH);
  });
  ssh.stdin.on('error', () => undefined);
  let timer: NodeJS.Timeout | undefined;
  const failure = new Promise<never>((_resolve, reject) => {
    const fail = (status: number | null | 'late'): void => reject(loginError(login, status, messages));
    timer = setTimeout(() => fail('late'), limitMs);
    ssh.on('error', (error) => reject(startError(login, error)));
    ssh.once('close', fail);
    ssh.once('exit', (status) => void sleep(LAST_WORDS_MS, status, { ref: false }).then(fail));
  });

  try {
    const protocol = await Promise.race([greetingOn(ssh.stdout), failure]);
    if (protocol !== PROTOCOL) throw protocolError(login);
    return transportOf(ssh.stdout, ssh.stdin).once('close', end);
  } catch (error) {
    end();
    throw error;
  } finally {
    clearTimeout(timer);
  }
}

/** Where `ssh` cannot ask for a password, it tries empty ones, for which a host may ban this machine. */
function canPrompt(environment: Login['environment']): boolean {
  if (['SSH_ASKPASS', 'DISPLAY', 'WAYLAND_DISPLAY'].some((name) => environment[name])) return true;
  try {
    closeSync(openSync('/dev/tty', 'r'));
    return true;
  } catch {
    return false;
  }
}

/** Skips the text of the login shell, and returns the protocol's version. Never rejects. */
function greetingOn(stdout: Readable): Promise<number> {
  const pattern = new RegExp(`${GREETING}(\\d+)\\n`);
  let seen = '';
  return new Promise((resolve) => {
    const onData = (chunk: Buffer): void => {
      seen = seen.slice(-KEPT_LENGTH) + chunk.toString('latin1');
      const found = pattern.exec(seen);
      if (found === null) return;
      stdout.off('data', onData).pause();
      stdout.unshift(Buffer.from(seen.slice(found.index + found[0].length), 'latin1'));
      resolve(Number(found[1]));
    };
    stdout.on('data', onData);
  });
}
