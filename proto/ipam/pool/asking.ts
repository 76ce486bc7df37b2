/**
 * Chooses the next host to request addresses from, starting with the one that announces the most free space.
 * When all have refused or timed out, it starts over after a pause that doubles each time.
 */
import { backoffMs } from '../../backoff.ts';
import { isEmpty } from '../allocation.ts';
import type { Refusal } from '../ask.ts';
import { anyHolds } from '../block.ts';
import type { Block } from '../block.ts';
import type { PoolState } from '../state/pool-state.ts';

/** How long to wait for a donor. A transfer needs two disk writes and three messages. */
const ANSWER_MS = 1_500;
const PAUSE_MIN_MS = 250;
const PAUSE_MAX_MS = 10_000;
const REASONS_MAX = 64;
const RICH_ROUNDS = 2;
/** The refusals of a donor that many new hosts ask at once. */
const BUSY: readonly unknown[] = ['record-full', 'other-lineage'] satisfies Refusal[];
/** So many rounds do not count if the donor is busy, or its record has not arrived. */
const BUSY_ROUNDS = 40;

export interface Question {
  readonly to: string;
  readonly address: bigint | undefined;
}

export class Asking {
  readonly #state: PoolState;
  readonly #tried = new Set<string>();
  readonly #reasons = new Map<string, Refusal | 'silent'>();
  #asked: string | undefined;
  #untilMs = -Infinity;
  #rounds = 0;
  #busyRounds = 0;

  constructor(state: PoolState) {
    this.#state = state;
  }

  /** Why the hosts that were asked most recently gave no block. */
  get reasons(): ReadonlyMap<string, Refusal | 'silent'> {
    return this.#reasons;
  }

  /** Number of completed rounds through all hosts. */
  get rounds(): number {
    return this.#rounds;
  }

  get awaitsAnswer(): boolean {
    return this.#asked !== undefined;
  }

  reset(): void {
    this.#tried.clear();
    this.#reasons.clear();
    this.#asked = undefined;
    this.#untilMs = -Infinity;
    this.#rounds = 0;
    this.#busyRounds = 0;
  }

  refused(now: number, from: string, reason: Refusal): void {
    if (from !== this.#asked) return;
    this.#note(from, reason);
    this.#asked = undefined;
    this.#untilMs = now;
  }

  #note(from: string, reason: Refusal | 'silent'): void {
    this.#reasons.delete(from);
    this.#reasons.set(from, reason);
    if (this.#reasons.size > REASONS_MAX) this.#reasons.delete(this.#reasons.keys().next().value!);
  }

  /** The next request, if one is due. */
  poll(
    now: number,
    alive: ReadonlySet<string>,
    address: bigint | undefined,
    bits?: number,
  ): Question | undefined {
    if (now < this.#untilMs) return undefined;
    if (this.#asked !== undefined) this.#note(this.#asked, 'silent');
    this.#asked = undefined;
    const to = this.#donors(alive, address, bits).find((name) => !this.#tried.has(name));
    if (to === undefined) {
      const isBusy =
        this.#tried.size === 0 || [...this.#tried].some((name) => BUSY.includes(this.#reasons.get(name)));
      this.#tried.clear();
      const isRepeated = bits !== undefined && isBusy && this.#busyRounds++ < BUSY_ROUNDS;
      this.#untilMs = now + backoffMs(PAUSE_MIN_MS, isRepeated ? 0 : this.#rounds++, PAUSE_MAX_MS);
      return undefined;
    }
    this.#tried.add(to);
    this.#asked = to;
    this.#untilMs = now + ANSWER_MS;
    return { to, address };
  }

  nextDeadline(): number {
    return this.#untilMs;
  }

  #donors(alive: ReadonlySet<string>, address: bigint | undefined, bits = -Infinity): string[] {
    const donors: { name: string; freeBits: number; own: readonly Block[] }[] = [];
    for (const [name, { allocation: record }] of this.#state.peers) {
      if (record === undefined || !this.#state.sharesLineage(record)) continue;
      if (alive.has(name) && !isEmpty(record))
        donors.push({ name, freeBits: record.freeBits, own: record.allocation.own });
    }
    // A rich host that refuses is usually busy with other transfers, so the others are not asked at once.
    const rich = this.#rounds < RICH_ROUNDS ? donors.filter(({ freeBits }) => freeBits > bits + 1) : [];
    return (rich.length > 0 ? rich : donors)
      .filter(({ own }) => address === undefined || anyHolds(own, address))
      .sort((a, b) => b.freeBits - a.freeBits || (a.name < b.name ? -1 : 1))
      .map(({ name }) => name);
  }
}
