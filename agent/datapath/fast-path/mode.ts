/** Chooses the mode of the fast path, and finds the reasons against it that are known without asking the kernel. */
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

export function wantedMode(configured: FastPathMode | undefined): FastPathMode {
  return configured ?? 'off';
}

export function knownRefusal(
  { workers, io }: Pick<RunConfig, 'workers' | 'io'>,
  { arch, kernelVersion }: Machine,
): Refusal | undefined {
  // The programs read entries without memory barriers, which is safe only with the memory ordering of x86.
  if (arch !== 'x64') return { reason: `the fast path does not support ${arch}` };
  // The programs keep their variables in a per-CPU map, so one run must not preempt another.
  if (/\bPREEMPT_RT\b/.test(kernelVersion))
    return { reason: 'the fast path does not support real-time kernels (PREEMPT_RT)' };
  if (workers > 1)
    return { reason: `the fast path needs a single worker, and there are ${workers}`, fix: 'Remove --workers.' };
  if (io === 'dgram') return { reason: 'the fast path does not work with --io dgram', fix: 'Remove --io.' };
  return undefined;
}
