/**
 * Frees the addresses that no member owns. The member with the most free addresses leads, and all members
 * answer.
 *
 * 1. The leader puts a random ID and the hash of its members into its record.
 * 2. Every member with the same hash copies both into its own record. By then it has taken over what it will
 *    ever take over from hosts that are no members, and it accepts no more blocks from them.
 * 3. The leader repeats this until two rounds in a row show the same revisions. The records then all held at
 *    one moment, so no block was missed on its way between two hosts.
 * 4. The leader takes the blocks that no record owns or offers.
 *
 * A record either asks or answers, so of two leaders, one sees the result of the other. A census waits for
 * absent members, but no allocation waits for a census.
 */
import type { CensusMark, Owned } from '../allocation.ts';
import { merge } from '../block.ts';
import type { Block } from '../block.ts';
import type { Members } from '../members.ts';
import { drop } from '../replication/replicas.ts';
import type { PoolState } from '../state/pool-state.ts';
import { PRUNABLE_KEPT, abandoned } from './removals.ts';

/** The leader looks for unowned addresses this long after a change, so that backup hosts can act first. */
const LOOK_AFTER_MS = 2_000;
/**
 * The pause after a census, unless the members change. Blocks that are still unowned did not fit into the
 * leader's record, so another census would not free them either.
 */
const PAUSE_MS = 30_000;

export class Census {
  readonly #state: PoolState;
  #lookAtMs = Infinity;
  #lookedVersion = -1;
  #pause = { untilMs: -Infinity, hash: 0n };
  /** The revisions of the previous round. */
  #revisions = '';

  constructor(state: PoolState) {
    this.#state = state;
  }

  nextDeadline(): number {
    return this.#lookAtMs;
  }

  run(now: number, members: Members, alive: ReadonlySet<string>): void {
    const state = this.#state;
    if (!state.isReady) return;
    const all = state.owners();
    const isComplete = all.length === members.keys.size;
    const isLeader = isComplete && all.every(({ name }) => alive.has(name)) && this.#leads(members, all);
    const mark = state.census;
    if (mark?.isAsking === true && (!isLeader || mark.hash !== members.hash)) this.#stopAsking(mark);
    if (isLeader) this.#lead(now, members);
    else {
      this.#lookAtMs = Infinity;
      this.#lookedVersion = -1;
      this.#answer(members, alive);
    }
    if (isComplete && state.census !== undefined) this.#markPrunable(state.census, members, all);
  }

  #leads(members: Members, all: readonly Owned[]): boolean {
    const isEphemeral = ({ record }: Owned): number => Number(record.role === 'ephemeral');
    const first = all.reduce((a, b) => {
      const order = isEphemeral(a) - isEphemeral(b) || b.record.freeBits - a.record.freeBits;
      return (order || members.compare(a.name, b.name)) < 0 ? a : b;
    });
    return first.name === this.#state.self;
  }

  #answer(members: Members, alive: ReadonlySet<string>): void {
    const state = this.#state;
    const [leader] = state
      .others()
      .filter(({ name, record }) => record.census?.isAsking === true && alive.has(name))
      .sort((a, b) => members.compare(a.name, b.name));
    const mark = leader?.record.census;
    if (mark === undefined || mark.hash !== members.hash || mark.id === state.census?.id) return;
    if (this.#settleReplicas(members, mark)) state.setCensus({ ...mark, isAsking: false });
  }

  /** Drops the replicas whose blocks the census will free. The owners of the others must answer first. */
  #settleReplicas(members: Members, { id }: CensusMark): boolean {
    const state = this.#state;
    let isSettled = true;
    for (const [name, { incarnation, ownerKey }] of state.replicas) {
      const record = state.peers.get(name)?.allocation;
      if (members.has(name) && record?.census?.id !== id) isSettled = false;
      else if (ownerKey !== members.keys.get(name) || record?.incarnation !== incarnation) drop(state, name);
    }
    return isSettled;
  }

  #lead(now: number, members: Members): void {
    const state = this.#state;
    const mark = state.census;
    if (mark?.isAsking !== true) return this.#startIfNeeded(now, members);
    if (!state.owners().every(({ record }) => record.census?.id === mark.id)) return;
    this.#settleReplicas(members, mark);
    const revisions = state.owners().map(revisionOf).sort().join('\n');
    if (revisions !== this.#revisions) return this.#ask(members, revisions);
    this.#stopAsking(mark);
    this.#pause = { untilMs: now + PAUSE_MS, hash: members.hash };
    this.#takeUnowned(now);
  }

  #startIfNeeded(now: number, members: Members): void {
    const state = this.#state;
    const version = state.peersVersion + state.allocation.rev;
    if (this.#lookedVersion !== version) {
      const pausedUntilMs = this.#pause.hash === members.hash ? this.#pause.untilMs : now;
      this.#lookAtMs = Math.min(this.#lookAtMs, Math.max(now + LOOK_AFTER_MS, pausedUntilMs));
    }
    if (now < this.#lookAtMs) return;
    this.#lookAtMs = Infinity;
    this.#lookedVersion = version;
    const hasLongList = ({ record }: Owned): boolean =>
      record.allocation.takenOver.length > 2 * PRUNABLE_KEPT;
    if (this.#fitting(state.unowned()).length > 0 || state.owners().some(hasLongList)) this.#ask(members, '');
  }

  #ask({ hash }: Members, revisions: string): void {
    this.#revisions = revisions;
    this.#state.setCensus({ id: this.#state.random(), hash, isAsking: true });
  }

  #stopAsking(mark: CensusMark): void {
    this.#state.setCensus({ ...mark, isAsking: false });
  }

  /** The largest of the blocks, as many as leave room in this host's record. */
  #fitting(blocks: readonly Block[]): Block[] {
    const fitting: Block[] = [];
    for (const block of blocks.toSorted((a, b) => b.bits - a.bits))
      if (this.#state.hasRoomFor([...fitting, block])) fitting.push(block);
    return merge(fitting);
  }

  #takeUnowned(now: number): void {
    const state = this.#state;
    const blocks = this.#fitting(state.unowned());
    if (blocks.length === 0) return;
    const { own, takenOver } = state.allocation;
    const former = abandoned(state)
      .map(({ incarnation }) => incarnation)
      .slice(-PRUNABLE_KEPT);
    state.prunable.push(...former);
    state.change({ own: merge([...own, ...blocks]), takenOver: [...takenOver, ...former] });
    state.noteInherited(now, blocks);
    state.events.push({ type: 'freed', blocks });
  }

  /** Once all members have answered, their records show which takeovers concern no member any more. */
  #markPrunable({ id, hash }: CensusMark, members: Members, all: readonly Owned[]): void {
    const { allocation, prunable } = this.#state;
    if (allocation.takenOver.length === prunable.length || hash !== members.hash) return;
    if (!all.every(({ record }) => record.census?.id === id)) return;
    const isUnused = (each: number): boolean =>
      !prunable.includes(each) && all.every(({ record }) => record.incarnation !== each);
    const unused = allocation.takenOver.filter(isUnused);
    if (unused.length === 0) return;
    prunable.unshift(...unused);
    this.#state.touch();
  }
}

function revisionOf({ name, record }: Owned): string {
  return `${name} ${record.session} ${record.incarnation} ${record.allocation.rev}`;
}
