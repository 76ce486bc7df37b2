/** Decides at start-up whether TAPs use io_uring, based on --io and on what the kernel allows. */
import { OverlaydError } from '../../../platform/base/errors.ts';
import { setting } from '../../../platform/base/setting.ts';
import { uringProblem } from '../../../platform/io/tap/uring.ts';
import type { DataplaneOptions } from '../dataplane.ts';

export interface UringChoice {
  readonly isUsed: boolean;
  /** The errno name with which the kernel refused io_uring, if it was wanted. */
  readonly problem: string | undefined;
}

/** Throws OverlaydError if --io uring was given and the kernel refuses io_uring. */
export function chooseUring(io: DataplaneOptions['io']): UringChoice {
  if (io === 'read' || io === 'dgram') return { isUsed: false, problem: undefined };
  const problem = uringProblem();
  if (problem === undefined || io === 'batch') return { isUsed: problem === undefined, problem };
  throw new OverlaydError(
    'OVL_URING',
    `the kernel refuses io_uring (${problem}), which the setting "io" requires`,
    {
      hint: `${uringFix(problem)} Or set ${setting('io', 'batch')}, which falls back to plain system calls.`,
    },
  );
}

export function uringFix(problem: string): string {
  return problem === 'EPERM'
    ? 'Allow io_uring with "sysctl kernel.io_uring_disabled=0". In a container, the seccomp profile must also allow io_uring_setup and io_uring_enter.'
    : 'Upgrade to Linux 6.5 or newer.';
}
