/**
 * Lets a restarted host continue its lease while its backup host is down.
 *
 * A backup host takes over an allocation for one of two reasons, and the restarted host rules out both:
 *
 * - The lease has expired. The lease is saved with wall-clock times, so it ends when it would have ended
 *   without the restart.
 * - An operator ran `reclaim`. The host asks every live host, as a witness, whether it knows of a takeover. A
 *   host that had witnesses before its restart needs at least one.
 *
 * Without a witness, as in a cluster of two, the host cannot tell whether its backup host took it over before
 * going down. Safety then depends on the operator running `reclaim` only for a host that is permanently gone.
 * As a safeguard, a host allocates from the blocks that it took over only when it has no others
 * (range-pool.ts).
 *
 * A resumed lease only allows allocating from the blocks that were usable before. Transfers and takeovers
 * need `PoolState.isValid`.
 */
import type { AllocationRecord, ReplicaRecord } from '../allocation.ts';
import { intersect } from '../block.ts';
import { bareAnswer } from '../replication/replicas.ts';
import type { PoolState } from '../state/pool-state.ts';
import type { SavedLease } from '../state/saved.ts';
import { renewalMs } from './heartbeat.ts';

/** The time for a restarted host to join the cluster, and for a live backup host to answer. */
export const RESUME_AFTER_MS = 3_000;

/** Why a host whose backup hosts have not answered cannot resume its lease. */
export type Obstacle =
  | { readonly reason: 'starting' | 'no-lease' | 'clock' | 'no-witness' }
  | { readonly reason: 'unanswered' | 'overlap'; readonly host: string };

export class Resumption {
  readonly #state: PoolState;
  readonly #wall: () => number;
  #atMs: number;
  /** The end of the saved lease on the monotonic clock. */
  #savedUntilMs = -Infinity;

  constructor(now: number, state: PoolState, wall: () => number) {
    this.#state = state;
    this.#wall = wall;
    this.#atMs = now + RESUME_AFTER_MS;
  }

  /** Treats a suspend of the machine like a restart. */
  restart(now: number): void {
    this.#atMs = now + RESUME_AFTER_MS;
    this.#setWaiting(false);
  }

  nextDeadline(): number {
    const { saved, isConfirmed, durationMs } = this.#state.lease;
    if (saved === undefined) return Infinity;
    if (!isConfirmed && !this.#isResumed) return this.#atMs;
    return hasInfiniteLease(this.#state) ? this.#savedUntilMs - durationMs + renewalMs(durationMs) : Infinity;
  }

  run(now: number, alive: ReadonlySet<string>): void {
    const state = this.#state;
    if (state.closed.isLeaseless) return this.#setWaiting(false);
    if (state.lease.isConfirmed) {
      this.#setWaiting(false);
      return this.#save(now, alive);
    }
    if (state.lease.saved !== undefined && this.#isTakeoverReported()) state.lease.setSaved(undefined);
    if (state.lease.saved === undefined) return this.#setWaiting(false);
    if (now < this.#atMs) return;
    this.#setWaiting(true);
    if (now >= state.lease.resumedUntilMs) {
      if (this.obstacle(now, alive) !== undefined) return;
      const remainingMs = Math.min(state.lease.saved.untilMs - this.#wall(), state.lease.durationMs);
      state.lease.resumedUntilMs = this.#savedUntilMs = now + remainingMs;
      state.changes.note();
    }
    if (!state.isUnbound || now < this.nextDeadline()) return;
    this.#write(now, now + state.lease.durationMs, state.lease.saved);
    state.lease.resumedUntilMs = this.#savedUntilMs;
  }

  get #isResumed(): boolean {
    return this.#state.lease.resumedUntilMs !== -Infinity;
  }

  /** Returns undefined if the lease can be resumed. */
  obstacle(now: number, alive: ReadonlySet<string>): Obstacle | undefined {
    const state = this.#state;
    const { saved: lease, isConfirmed } = state.lease;
    if (!isConfirmed && now < this.#atMs) return { reason: 'starting' };
    if (isConfirmed || lease === undefined || this.#wall() >= lease.untilMs) return { reason: 'no-lease' };
    if (this.#wall() < lease.savedAtMs) return { reason: 'clock' };
    const others = [...alive].filter((name) => name !== state.self);
    for (const host of others) {
      const record = state.peers.get(host)?.allocation;
      if (record === undefined || !this.#hasAnswered(host, record)) return { reason: 'unanswered', host };
      // Our state directory may come from a backup that is older than a transfer.
      if (state.sharesLineage(record) && intersect(record.allocation.own, state.allocation.own).length > 0)
        return { reason: 'overlap', host };
    }
    return lease.hadWitnesses && others.length === 0 ? { reason: 'no-witness' } : undefined;
  }

  /**
   * Earlier releases don't act as witnesses, so an answer is expected from them only if they are our backup
   * hosts.
   */
  #hasAnswered(host: string, record: AllocationRecord): boolean {
    const state = this.#state;
    if (record.canWitness !== true && !isBackupHostName(state, host)) return true;
    const answer = state.answerOf(host, state.self);
    return (
      answer?.status === 'stored' &&
      answer.session === state.session &&
      answer.incarnation === state.incarnation &&
      answer.beat === state.lease.beat
    );
  }

  #isTakeoverReported(): boolean {
    const state = this.#state;
    if (state.mayHaveEnded(state.incarnation)) return true;
    return [...state.peers.keys()].some((host) => {
      const answer = state.answerOf(host, state.self);
      return answer?.status === 'promised' && answer.incarnation === state.incarnation;
    });
  }

  #setWaiting(needsWitnesses: boolean): void {
    const state = this.#state;
    if (!needsWitnesses) state.lease.resumedUntilMs = -Infinity;
    if (state.lease.needsWitnesses === needsWitnesses) return;
    state.lease.needsWitnesses = needsWitnesses;
    state.changes.note();
  }

  #save(now: number, alive: ReadonlySet<string>): void {
    const state = this.#state;
    const { saved, durationMs } = state.lease;
    const blocks = state.committedOwn;
    if (!state.isValid(now) || state.allocation.backupHosts.length === 0) {
      if (saved !== undefined) state.lease.setSaved(undefined);
      return;
    }
    // An infinite lease is saved like a normal one, and this host renews it itself.
    const isFresh = saved !== undefined && now < this.nextDeadline();
    const renewedUntilMs = isFresh ? this.#savedUntilMs : now + durationMs;
    const untilMs = hasInfiniteLease(state) ? renewedUntilMs : state.lease.untilMs;
    const hadWitnesses = [...alive].some((name) => name !== state.self && !state.backupHostsAre(name));
    const isSame = saved?.blocks === blocks && untilMs === this.#savedUntilMs;
    if (isSame && (saved.hadWitnesses || !hadWitnesses)) return;
    this.#write(now, untilMs, { blocks, hadWitnesses });
  }

  #write(now: number, untilMs: number, lease: Pick<SavedLease, 'blocks' | 'hadWitnesses'>): void {
    this.#savedUntilMs = untilMs;
    const savedAtMs = Math.floor(this.#wall());
    this.#state.lease.setSaved({ ...lease, savedAtMs, untilMs: savedAtMs + Math.floor(untilMs - now) });
  }
}

/** No host takes over a root with a single backup host by timeout. */
function hasInfiniteLease({ isUnbound, lease }: PoolState): boolean {
  return isUnbound || lease.untilMs === Infinity;
}

function isBackupHostName({ allocation }: PoolState, host: string): boolean {
  return allocation.backupHosts.some(({ name }) => name === host);
}

/** This host's answer as a witness: `promised` if it knows of a takeover, and otherwise `stored`. */
export function witnessAnswer(state: PoolState, owner: string): ReplicaRecord | undefined {
  const record = state.peers.get(owner)?.allocation;
  if (record?.needsWitnesses !== true || record.lineage === undefined) return undefined;
  const { incarnation } = record;
  const isTakenOver =
    state.mayHaveEnded(incarnation) ||
    [...state.replicas.values()].some(({ allocation }) => allocation.takenOver.includes(incarnation));
  return {
    ...bareAnswer(state, owner, record, record.lineage),
    status: isTakenOver ? 'promised' : 'stored',
  };
}
