/** Controls overlayd.service for `overlayd init` and `overlayd join`. */
import { execFile } from 'node:child_process';
import { existsSync } from 'node:fs';
import { promisify } from 'node:util';
import { OverlaydError } from '../../../platform/base/errors.ts';

const UNIT = 'overlayd.service';
/** This directory exists if the machine was booted with systemd (sd_booted(3)). */
const SYSTEMD = '/run/systemd/system';

export interface ServiceState {
  readonly isActive: boolean;
  readonly isEnabled: boolean;
}

/** Returns undefined without systemd, and if the unit is not installed or is masked. */
export async function serviceState(): Promise<ServiceState | undefined> {
  if (!existsSync(SYSTEMD)) return undefined;
  const shown = await systemctl('show', '--property=LoadState,ActiveState,UnitFileState').catch(() => '');
  if (!/^LoadState=loaded$/m.test(shown)) return undefined;
  return {
    isActive: /^ActiveState=(active|reloading)$/m.test(shown),
    isEnabled: /^UnitFileState=enabled$/m.test(shown),
  };
}

/** Returns the output. `start` returns when the daemon is up. Throws OverlaydError. */
export async function systemctl(
  verb: 'show' | 'start' | 'stop' | 'enable',
  ...options: readonly string[]
): Promise<string> {
  try {
    return (await promisify(execFile)('systemctl', ['--no-ask-password', verb, ...options, UNIT])).stdout;
  } catch (cause) {
    const [reason = ''] = ((cause as { stderr?: string }).stderr ?? '').trim().split('\n');
    throw new OverlaydError('OVL_SERVICE_FAILED', `"systemctl ${verb} overlayd" failed: ${reason}`, {
      hint: 'Run "overlayd doctor", and read the log with "journalctl -u overlayd".',
      cause,
    });
  }
}
