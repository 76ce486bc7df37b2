/** Tells from the exit status and the messages of `ssh` why a login has failed, and how to fix that. */
import { OverlaydError } from '../../../platform/base/errors.ts';
import { reasonOf } from '../../../platform/base/reason.ts';
import { quoted } from '../../../platform/base/shell.ts';
import { VERSION } from '../../../platform/base/version.ts';
import { printable } from '../../../platform/cli/output.ts';
import { HOST_END } from './hidden-command.ts';

interface Attempt {
  readonly host: string;
  readonly destination: string;
}

/** The exit status of `ssh` itself. Any other is the remote command's. */
const SSH_FAILED = 255;
const NOT_FOUND = 127;
const LINES_SHOWN = 3;

/** Whether a prompt or a longer wait may let the login succeed. */
export function isWorthPrompt(error: unknown): boolean {
  return error instanceof OverlaydError && ['OVL_SSH_REFUSED', 'OVL_SSH_FAILED'].includes(error.code);
}

export function destinationAdvice(host: string): string {
  return `"x-ssh: { ${host}: USER@ADDRESS }" at the top of the Compose file`;
}

export function startError({ host }: Attempt, cause: Error): OverlaydError {
  const reason = (cause as NodeJS.ErrnoException).code === 'ENOENT' ? 'it is not installed' : reasonOf(cause);
  const message = `cannot run ssh to reach host ${host}: ${reason}`;
  return failure('OVL_SSH_MISSING', message, "Install OpenSSH's client on this machine.", 1);
}

export function protocolError({ host }: Attempt): OverlaydError {
  const message = `the version of overlayd on host ${host} cannot be used from this one, ${VERSION}`;
  return failure('OVL_DEPLOY_VERSION', message, 'Install the same version on that host and this machine.', 1);
}

export function loginError(attempt: Attempt, status: number | null | 'late', stderr: string): OverlaydError {
  const { host, destination } = attempt;
  const lines = stderr.split('\n').map((line) => line.trim());
  const said = lines.filter((line) => line !== '' && !line.startsWith('Warning: Permanently added'));
  const reason = said.slice(-LINES_SHOWN).join(' ').replace(/\.$/, '') || `exit status ${status}`;
  const subject = destination === host ? `host ${host}` : `host ${host} (${destination})`;
  const ssh = `ssh ${quoted(destination)}`;
  const check = `Check that "${ssh} overlayd version" works.`;

  if (status === 'late') return failure('OVL_SSH_FAILED', `the login to ${subject} takes too long`, check);
  if (stderr.includes(`unknown command '${HOST_END}'`)) {
    const hint = `Upgrade it to ${VERSION}. Until then, run "overlayd compose" and Compose on each host.`;
    return failure('OVL_DEPLOY_VERSION', `overlayd on ${subject} is too old for this command`, hint, 1);
  }
  if (status === NOT_FOUND) {
    const message = `cannot run overlayd on ${subject}: ${reason}`;
    const hint = `Install overlayd there, in the PATH of a login without a terminal. ${check}`;
    return failure('OVL_DEPLOY_NO_OVERLAYD', message, hint, 1);
  }
  if (status !== SSH_FAILED && status !== null)
    return failure('OVL_DEPLOY_NO_OVERLAYD', `cannot run overlayd on ${subject}: ${reason}`, check, 1);

  const message = `cannot log in to ${subject}: ${reason}`;
  if (stderr.includes('Could not resolve hostname')) {
    const hint = `Give its address with ${destinationAdvice(host)}, or in ~/.ssh/config.`;
    return failure('OVL_SSH_UNKNOWN_NAME', message, hint);
  }
  if (stderr.includes('Host key verification failed'))
    return failure('OVL_SSH_REFUSED', message, `Run "${ssh}" in a terminal, and check the host's key.`);
  if (/Permission denied \(|Too many authentication failures/.test(stderr)) {
    const hint = `Install your key there with ssh-copy-id, or name another user with ${destinationAdvice(host)}.`;
    return failure('OVL_SSH_REFUSED', message, hint, 4);
  }
  return failure('OVL_SSH_FAILED', message, `${check} Give another address with ${destinationAdvice(host)}.`);
}

function failure(code: string, message: string, hint: string, exitCode = 3): OverlaydError {
  return new OverlaydError(code, printable(message), { hint: printable(hint), exitCode });
}
