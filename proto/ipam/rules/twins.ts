/**
 * Keeps the addresses of twins apart. Twins are equal networks that two hosts have created without knowing of
 * each other, and that merge when the hosts meet.
 *
 * The subnet is divided into two, four or eight shares by the members' sorted names. While a member may have
 * a twin, the creator allocates and donates from its own share first. It still owns the whole subnet, so it
 * refuses nothing. A member that announces a record for the pool knows the network, and creates no twin any
 * more. A new pool waits briefly for these records, so in a healthy cluster it starts at the first address.
 */
import { intersect } from '../block.ts';
import type { Block } from '../block.ts';
import type { Members } from '../members.ts';
import type { PoolState } from '../state/pool-state.ts';
import { Wait } from './wait.ts';

const SPLIT_MAX_BITS = 3;
/** The longest wait of a new pool for the records of the live members. */
const ANSWER_MS = 5_000;
/** The time for the hosts of a merged twin to regain their addresses. */
const REGAIN_MS = 30_000;

export class Twins {
  readonly #state: PoolState;
  readonly #hasTwin: () => boolean;
  readonly #regain = new Wait(REGAIN_MS);
  #answersUntilMs = -Infinity;

  constructor(state: PoolState, hasTwin: () => boolean) {
    this.#state = state;
    this.#hasTwin = hasTwin;
  }

  deadlines(): number[] {
    return [this.#answersUntilMs, this.#regain.untilMs];
  }

  /** Call when this host has created the pool of a new network. */
  begin(now: number, members: Members): void {
    const { self, shared } = this.#state;
    const names = [...members.keys.keys()].sort();
    if (names.length < 2) return;
    const split = Math.min(Math.ceil(Math.log2(names.length)), SPLIT_MAX_BITS, shared.bits);
    const bits = shared.bits - split;
    this.#state.share = {
      base: shared.base + (BigInt(names.indexOf(self) % 2 ** split) << BigInt(bits)),
      bits,
    };
    this.#answersUntilMs = now + ANSWER_MS;
  }

  /** Whether the new pool must not be used yet. */
  isWaiting(now: number): boolean {
    return now < this.#answersUntilMs;
  }

  run(now: number, alive: ReadonlySet<string>): void {
    const state = this.#state;
    if (state.share === undefined) return;
    const silent = state.silentMembers();
    if (!silent.some((name) => alive.has(name))) this.#answersUntilMs = -Infinity;
    if (this.#regain.isOver(now, silent.length === 0)) {
      state.share = undefined;
      state.touch();
    }
    const preferred = silent.length > 0 || this.#hasTwin() ? state.share : undefined;
    if (preferred === state.preferred) return;
    state.preferred = preferred;
    // The announced number of free addresses is that of the preferred share.
    state.counted = undefined;
    state.changes.note();
  }
}

/** The parts of the blocks to try in turn: the creator's share while that is preferred, and then all. */
export function shareFirst({ preferred }: PoolState, blocks: readonly Block[]): (readonly Block[])[] {
  return preferred === undefined ? [blocks] : [intersect(blocks, [preferred]), blocks];
}
