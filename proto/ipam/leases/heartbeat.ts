/** Heartbeats of this host to its backup hosts, whose answers renew its lease. */
import type { PoolState } from '../state/pool-state.ts';

const BEAT_MIN_MS = 200;
const BEAT_MAX_MS = 3_600_000;

/** The time between two renewals of a lease. */
export function renewalMs(leaseMs: number): number {
  return Math.min(BEAT_MAX_MS, Math.max(BEAT_MIN_MS, leaseMs / 4));
}

/** When the next heartbeat is due, if the last one was answered. */
export function nextBeatMs({ lease }: PoolState): number {
  return lease.beatSentMs + renewalMs(lease.durationMs);
}

/** Sends the next heartbeat once the last one was answered. */
export function beat(now: number, state: PoolState): void {
  if (!state.hasAllocation || state.closed.isLeaseless || state.allocation.backupHosts.length === 0) return;
  const isAnswered = state.lease.untilMs >= state.lease.beatSentMs + state.lease.durationMs;
  if (isAnswered && now >= nextBeatMs(state)) state.lease.nextBeat(now);
}
