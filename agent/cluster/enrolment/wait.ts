/** Waits for a condition that has no signal. */
import { setTimeout as sleep } from 'node:timers/promises';
import { monotonicMs } from '../../platform/base/clock.ts';

const POLL_MS = 20;

/**
 * Resolves when `holds` is true, or after `limitMs`. The wait keeps the process alive only with `ref`, which
 * a daemon needs while it starts.
 */
export async function waitUntil(limitMs: number, holds: () => boolean, { ref = false } = {}): Promise<void> {
  const deadlineMs = monotonicMs() + limitMs;
  while (!holds() && monotonicMs() < deadlineMs) await sleep(POLL_MS, undefined, { ref });
}
