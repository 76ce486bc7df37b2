/**
 * Chooses the mode of the fast path, and finds the reasons against it that are known without asking the
 * kernel.
 */
import { OverlaydError } from '../../platform/base/errors.ts';
import { setting } from '../../platform/base/setting.ts';
import type { FastPathMode, RunConfig } from '../../platform/config/run-config.ts';

/** Why the fast path does less than was asked for. */
export interface Refusal {
  readonly reason: string;
  readonly fix?: string | undefined;
}

export interface Machine {
  /** As in `process.arch`. */
  readonly arch: string;
  /** The output of `uname -v`. */
  readonly kernelVersion: string;
}

export interface Choice {
  readonly mode: FastPathMode;
  readonly reason: string;
}

/**
 * An open cluster gets no second UDP port unless the operator asks for it, because its firewall rules may
 * name only the first.
 */
export function chooseMode(
  configured: FastPathMode | undefined,
  isClosedCluster: boolean,
  { keyringFile, isOpen }: Partial<Pick<RunConfig, 'keyringFile' | 'isOpen'>> = {},
): Choice {
  if (configured !== undefined) return { mode: configured, reason: 'as configured' };
  if (isClosedCluster) return { mode: 'on', reason: 'the default in a closed cluster' };
  if (keyringFile !== undefined) return { mode: 'local', reason: 'the default in a cluster with a keyring' };
  return {
    mode: 'local',
    reason: `the default ${isOpen ? 'in an open cluster' : 'on a host that runs alone'}`,
  };
}

export function knownRefusal(
  { io }: Pick<RunConfig, 'io'>,
  { arch, kernelVersion }: Machine,
): Refusal | undefined {
  if (arch !== 'x64' && arch !== 'arm64') return { reason: `${arch} is not supported` };
  // The programs keep their variables in a per-CPU map, so one run must not preempt another.
  if (/\bPREEMPT_RT\b/.test(kernelVersion)) return { reason: 'kernels with PREEMPT_RT are not supported' };
  if (io === 'dgram')
    return {
      reason: 'it does not work while the setting "io" is dgram',
      fix: `Remove ${setting('io')}, and restart overlayd.`,
    };
  return undefined;
}

export function refusalOf(error: unknown): Refusal {
  if (!(error instanceof OverlaydError)) throw error;
  return { reason: error.message, fix: error.hint };
}
