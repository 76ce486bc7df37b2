/** Heartbeats of this host to its backup hosts, whose answers renew its lease. */
import type { Holding } from './holding.ts';

const BEAT_MIN_MS = 200;
const BEAT_MAX_MS = 3_600_000;

/** The time between two renewals of a lease. */
export function renewalMs(leaseMs: number): number {
  return Math.min(BEAT_MAX_MS, Math.max(BEAT_MIN_MS, leaseMs / 4));
}

/** When the next heartbeat is due, if the last one was answered. */
export function nextBeatMs({ beatSentMs, options: { leaseMs } }: Holding): number {
  return beatSentMs + renewalMs(leaseMs);
}

/** Sends the next heartbeat once the last one was answered. */
export function beat(now: number, holding: Holding): void {
  if (!holding.hasAllocation || holding.isEndless || holding.allocation.backupHosts.length === 0) return;
  const isAnswered = holding.leaseUntilMs >= holding.beatSentMs + holding.options.leaseMs;
  if (isAnswered && now >= nextBeatMs(holding)) holding.nextBeat(now);
}
