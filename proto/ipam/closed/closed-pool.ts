/**
 * The rules that a pool follows in a closed cluster, and their timers. Read the parts in this order:
 * independence.ts, reserve.ts, removals.ts, census.ts, twins.ts, overlaps.ts, regaining.ts, transition.ts.
 */
import { isEmpty } from '../allocation.ts';
import { total } from '../block.ts';
import { RESUME_AFTER_MS } from '../leases/resumption.ts';
import type { Members } from '../members.ts';
import type { PoolState } from '../state/pool-state.ts';
import { Census } from './census.ts';
import { chooseIndependence, joinPool } from './independence.ts';
import { Overlaps } from './overlaps.ts';
import { abandoned, cleanUpRemoved, takeOverLeaseless } from './removals.ts';
import { reserveRequest, standbyTotal } from './reserve.ts';
import type { ReserveRequest } from './reserve.ts';
import { Transition } from './transition.ts';
import { Twins } from './twins.ts';
import { Wait } from './wait.ts';

/** The time for a backup host with a lease replica to restore it. */
const RESTORE_MS = 5_000;
/** The time for hosts that join together to agree on which of them holds the reserve. */
const RESERVE_MS = 3_000;

export class ClosedPool {
  readonly twins: Twins;
  readonly overlaps: Overlaps;
  readonly #state: PoolState;
  readonly #census: Census;
  readonly #transition: Transition;
  readonly #restore = new Wait(RESTORE_MS);
  readonly #reserve = new Wait(RESERVE_MS);
  /** Until then, a host that has started waits for news of a `reclaim`. */
  #newsUntilMs: number;
  #hasSlept = false;

  constructor(now: number, state: PoolState, hasTwin: () => boolean) {
    this.twins = new Twins(state, hasTwin);
    this.overlaps = new Overlaps(state);
    this.#state = state;
    this.#census = new Census(state);
    this.#transition = new Transition(state);
    this.#newsUntilMs = state.allocation.own.length > 0 ? now + RESUME_AFTER_MS : -Infinity;
  }

  /** After a suspend, the known records are outdated, so the host waits for the full time. */
  wake(now: number): void {
    this.#newsUntilMs = now + RESUME_AFTER_MS;
    this.#hasSlept = true;
  }

  deadlines(): number[] {
    const waits = [this.#restore, this.#reserve];
    return [
      this.#newsUntilMs,
      this.#census.nextDeadline(),
      this.overlaps.nextDeadline(),
      ...this.#transition.deadlines(),
      ...this.twins.deadlines(),
      ...waits.map(({ untilMs }) => untilMs),
    ];
  }

  run(now: number, members: Members, alive: ReadonlySet<string>): void {
    const state = this.#state;
    const mayBeRestored = !state.hasAllocation && state.isReplicated(state.self);
    if (this.#restore.isOver(now, mayBeRestored) || !mayBeRestored) joinPool(now, state);
    this.twins.run(now, alive);
    if (state.closed.isLeaseless) this.#updateAvailable(now, members, alive);
    chooseIndependence(state, members, alive);
    this.#transition.endStuckLease(now, members, alive);
    // A host that is revoked keeps what it has, and takes nothing.
    if (!state.hasAllocation || !members.has(state.self)) return;
    cleanUpRemoved(now, state, members);
    this.#transition.standInForCensus(now, members, alive);
    this.#census.run(now, members, alive);
  }

  /**
   * The request for a part of the reserve, if one is due. `isUser`: this host has containers on the network.
   */
  pollReserve(
    now: number,
    members: Members,
    alive: ReadonlySet<string>,
    isUser: boolean,
  ): ReserveRequest | undefined {
    const state = this.#state;
    const mayAsk = state.closed.isLeaseless && state.isValid(now) && members.role !== 'ephemeral';
    const request = mayAsk ? reserveRequest(state, members, alive, isUser) : undefined;
    return this.#reserve.isOver(now, request !== undefined, 1 + (request?.turn ?? 0)) ? request : undefined;
  }

  #updateAvailable(now: number, members: Members, alive: ReadonlySet<string>): void {
    const state = this.#state;
    if (this.twins.isWaiting(now)) return;
    if (now < this.#newsUntilMs && (this.#hasSlept || !this.#hasNews(members, alive)))
      return state.closed.setAvailable(undefined);
    this.#newsUntilMs = -Infinity;
    this.overlaps.run(now, members, alive, () => this.#hasNews(members, alive));
  }

  #hasNews(members: Members, alive: ReadonlySet<string>): boolean {
    const { self, peers } = this.#state;
    const others = [...members.keys.keys()].filter((name) => name !== self);
    const live = others.filter((name) => alive.has(name));
    if (live.length === 0) return others.length === 0;
    return live.every((name) => peers.get(name)?.allocation !== undefined);
  }

  /**
   * Takes over a removed host that had given at most the blocks of standbys away, if no live member has a
   * block. Otherwise one absent member would block the network.
   */
  takeOverSoleOwner(now: number, host: string, alive: ReadonlySet<string>): void {
    const state = this.#state;
    if (state.olderHosts().length > 0 || !state.isValid(now)) return;
    if (state.owners().some(({ name, record }) => alive.has(name) && !isEmpty(record))) return;
    for (const each of abandoned(state))
      if (each.name === host && total(each.allocation.own) >= total([state.shared]) - standbyTotal(state))
        takeOverLeaseless(now, state, host, each, true);
  }
}
