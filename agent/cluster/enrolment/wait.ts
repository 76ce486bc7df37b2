/** Lets an API request wait for the enrolment protocol. */
import { setTimeout as sleep } from 'node:timers/promises';
import { monotonicMs } from '../../platform/base/clock.ts';

const POLL_MS = 20;

/** Resolves when `holds` is true, or after `limitMs`. It does not keep a stopping daemon alive. */
export async function waitUntil(limitMs: number, holds: () => boolean): Promise<void> {
  const deadline = monotonicMs() + limitMs;
  while (!holds() && monotonicMs() < deadline) await sleep(POLL_MS, undefined, { ref: false });
}
