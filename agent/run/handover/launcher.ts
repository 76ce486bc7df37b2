/**
 * The daemon's side of packaging/launch.sh, which is the main process of the systemd unit. The launcher asks
 * for a handover with SIGUSR2, and exits when it gets that signal back.
 */
import type { Environment } from '../../platform/config/environment.ts';
import type { Handover } from '../report-schema.ts';

export function hasLauncher(environment: Environment): boolean {
  return environment['LAUNCHER_PID'] === `${process.ppid}`;
}

/** Lets systemd start the next daemon, and forwards meanwhile. Call it after `freeze`. */
export async function outliveLauncher(handover: Handover, environment: Environment): Promise<void> {
  // The FFI is loaded only after the configuration, so that a failure of it is reported like any other.
  const { killSelfAfter } = await import('../../platform/io/libc.ts');
  // systemd will no longer supervise this process, so the kernel must enforce the lease.
  const mayOutlive = killSelfAfter(handover.leaseSeconds) === 0 && hasLauncher(environment);
  if (!mayOutlive) return handover.forward(Promise.resolve());

  process.kill(process.ppid, 'SIGUSR2');
  await handover.forward();
}
