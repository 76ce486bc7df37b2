/**
 * Resolves blocks that this host and another member both claim. That happens only after an operator has
 * overridden the rules, for example with `reclaim`, by restoring a disk, or by removing a running host.
 *
 * An outdated record looks like an overlap too. The losing host therefore stops allocating from the block at
 * once, but gives it up only when the winner has confirmed its claim. A query with a random ID asks the
 * winner whether it owns one address of the overlap.
 */
import type { Owned } from '../allocation.ts';
import type { Ask, Refuse } from '../ask.ts';
import { endOf, intersect, merge, overlaps, without } from '../block.ts';
import type { Block } from '../block.ts';
import type { PoolState } from '../state/pool-state.ts';

/** An outdated record is usually replaced sooner than this, so that no query is needed. */
const FIRST_QUERY_MS = 30_000;
/** The confirmations of one such interval cause only one revision. */
const QUERY_EVERY_MS = 1_000;

/** A live member whose record wins some of this host's blocks. */
interface Winner extends Owned {
  readonly blocks: readonly Block[];
}

interface Dispute {
  dueMs: number;
  /** The ID of the queries, from the first one on. */
  id?: number;
  /** The names of the winners that have confirmed their claims. */
  readonly confirmed: Set<string>;
}

export class Overlaps {
  readonly #state: PoolState;
  /** For the blocks of another host, our blocks when the two were last found not to overlap. */
  readonly #compared = new WeakMap<readonly Block[], readonly Block[]>();
  #dispute: Dispute | undefined;
  readonly #queries: { readonly to: string; readonly ask: Ask }[] = [];

  constructor(state: PoolState) {
    this.#state = state;
  }

  nextDeadline(): number {
    return this.#dispute?.dueMs ?? Infinity;
  }

  /** Decides which blocks are available. `hasNews` means that this host has a record of each live member. */
  run(now: number, alive: ReadonlySet<string>, hasNews: () => boolean): void {
    const state = this.#state;
    const winners = this.#winners(alive);
    const lost = winners.flatMap(({ blocks }) => blocks);
    const held = [...lost, ...this.#awaitingReturn(alive), ...this.#claimedByAbsent(alive)];
    state.setAvailable(without(state.allocation.own, held));

    if (winners.length > 0 && hasNews()) this.#settle(now, winners);
    else this.#dispute = undefined;
  }

  /** Returns the queries that are due, once. */
  takeQueries(): { readonly to: string; readonly ask: Ask }[] {
    return this.#queries.splice(0);
  }

  refused(from: string, { session, reason }: Refuse): void {
    if (this.#dispute?.id === session && reason === 'address-taken') this.#dispute.confirmed.add(from);
  }

  #winners(alive: ReadonlySet<string>): Winner[] {
    return this.#state.others().flatMap((rival) => {
      const blocks = alive.has(rival.name) ? this.#lostTo(rival) : [];
      return blocks.length === 0 ? [] : { ...rival, blocks };
    });
  }

  /** The smaller block wins, because it was probably cut from the larger one. */
  #lostTo({ name, record }: Owned): Block[] {
    const { self, allocation } = this.#state;
    const known = this.#compared.get(record.allocation.own);
    if (known === allocation.own) return [];
    const lost: Block[] = [];
    for (const ours of allocation.own) {
      for (const theirs of record.allocation.own) {
        if (!overlaps(ours, theirs)) continue;
        if (theirs.bits < ours.bits) lost.push(theirs);
        else if (theirs.bits === ours.bits && name < self) lost.push(ours);
      }
    }
    if (lost.length === 0) this.#compared.set(record.allocation.own, allocation.own);
    return lost;
  }

  /** A live host that this one has taken over gives its blocks up as soon as it learns of that. */
  #awaitingReturn(alive: ReadonlySet<string>): Block[] {
    const { peers, allocation } = this.#state;
    return [...peers].flatMap(([name, { allocation: record }]) =>
      alive.has(name) && record !== undefined && allocation.takenOver.includes(record.incarnation)
        ? record.allocation.own
        : [],
    );
  }

  /**
   * A takeover leaves out the blocks that known records claim, and these are the claims that have arrived
   * since. An absent member's claim on any other block does not count, because its record may date from
   * before a transfer.
   */
  #claimedByAbsent(alive: ReadonlySet<string>): Block[] {
    const { inherited } = this.#state;
    if (inherited.length === 0) return [];
    const absent = this.#state.others().filter(({ name }) => !alive.has(name));
    return absent.flatMap(({ record }) => intersect(inherited, record.allocation.own));
  }

  #settle(now: number, winners: readonly Winner[]): void {
    this.#dispute ??= { dueMs: now + FIRST_QUERY_MS, confirmed: new Set() };
    const dispute = this.#dispute;
    if (now < dispute.dueMs) return;

    dispute.dueMs = now + QUERY_EVERY_MS;
    dispute.id ??= this.#state.random();
    const lost: Block[] = [];
    for (const winner of winners) {
      if (dispute.confirmed.has(winner.name)) lost.push(...winner.blocks);
      else this.#query(winner, dispute.id);
    }
    dispute.confirmed.clear();
    if (lost.length > 0) this.#giveUp(merge(lost));
  }

  #query({ name, blocks }: Winner, id: number): void {
    const { options, incarnation } = this.#state;
    const address = endOf(blocks.at(-1)!) - 1n;
    const ask: Ask = { kind: 'ask', pool: options.pool, session: id, incarnation, address, isQuery: true };
    this.#queries.push({ to: name, ask });
  }

  #giveUp(lost: readonly Block[]): void {
    const state = this.#state;
    const { own, docker } = state.allocation;
    const isLost = (block: Block): boolean => intersect([block], lost).length > 0;
    state.formerDocker ??= docker.find(isLost);
    state.change({ own: without(own, lost), docker: docker.filter((block) => !isLost(block)) });
    state.events.push({ type: 'yielded', blocks: lost });
  }
}
