/**
 * Gets back the addresses that containers of this host use outside its blocks, as after its removal, or after
 * a merge of two networks. The host asks the owner of each address for it, while the container keeps running.
 * Only the owner's repeated refusal shows that another container has the address. Silence shows nothing.
 *
 * A refusal names no address, but repeats the request's session. A donor has no other use for that field.
 * These requests therefore carry a random ID there, so that the refusal of
 * another request cannot be mistaken for theirs.
 */
import type { Owned } from '../allocation.ts';
import type { Ask, Refuse } from '../ask.ts';
import { anyHolds, holds, intersect, without } from '../block.ts';
import type { Block } from '../block.ts';
import type { Space } from '../space.ts';
import type { PoolState } from '../state/pool-state.ts';
import { firstBits } from './reserve.ts';

const ANSWER_MS = 1_500;
const BUSY_MS = 500;
/** The owner's list of announced addresses can be a second old. */
const CONFIRM_MS = 2_000;
const REFUSALS_NEEDED = 2;
/** A duplicate is reported again until its address is released. */
const REPEAT_MS = 30_000;

interface Attempt {
  dueMs: number;
  refusals: number;
}

interface Request {
  readonly id: number;
  readonly to: string;
  readonly address: bigint;
  readonly untilMs: number;
}

export class Regaining {
  readonly #state: PoolState;
  readonly #space: Space;
  readonly #attempts = new Map<bigint, Attempt>();
  #request: Request | undefined;
  /** This host's blocks when they were last compared with the addresses in use. */
  #compared: readonly Block[] | undefined;

  constructor(state: PoolState, space: Space) {
    this.#state = state;
    this.#space = space;
  }

  deadlines(): number[] {
    return [this.#request?.untilMs ?? Infinity, ...Array.from(this.#attempts.values(), ({ dueMs }) => dueMs)];
  }

  /** Call after an address was marked as used without being allocated. */
  compareAgain(): void {
    this.#compared = undefined;
  }

  /**
   * Sorts the addresses in use into owned and reclaimed ones. Call it before any allocation from new blocks.
   */
  update(): void {
    const [state, space] = [this.#state, this.#space];
    const { own } = state.allocation;
    if (state.hasAllocation && own !== this.#compared) {
      this.#compared = own;
      for (const address of space.used) {
        if (!holds(state.shared, address) || anyHolds(own, address)) continue;
        space.disown(address);
        state.touch();
      }
    }
    const usable = space.reclaimed.size === 0 ? [] : state.usable();
    for (const address of space.reclaimed) {
      if (!anyHolds(usable, address)) continue;
      space.use(address, space.holders.now.get(address));
      state.touch();
      if (space.reclaimed.size === 0) state.events.push({ type: 'regained' });
    }
    this.#updateDocker();
  }

  #updateDocker(): void {
    const state = this.#state;
    const block = state.formerDocker;
    if (block === undefined || !state.isReady) return;
    const isKeptBy = ({ record }: Owned): boolean => intersect(record.allocation.docker, [block]).length > 0;
    if (state.allocation.docker.length > 0 || state.others().some(isKeptBy)) return this.#loseDocker(block);
    if (this.#missingForDocker().length > 0 || !state.fits({ docker: [block] })) return;
    state.formerDocker = undefined;
    state.change({ docker: [block] });
  }

  #loseDocker(block: Block): void {
    this.#state.formerDocker = undefined;
    this.#state.touch();
    this.#state.events.push({ type: 'docker-lost', blocks: [block] });
  }

  /** One address of each part of Docker's former block that this host does not own. */
  #missingForDocker(): bigint[] {
    const { formerDocker, allocation } = this.#state;
    return without(formerDocker ? [formerDocker] : [], allocation.own).flatMap((part) => {
      let address = part.base;
      while (this.#space.isSpecial(address)) address++;
      return holds(part, address) ? address : [];
    });
  }

  /** The next request, if one is due. */
  poll(now: number, alive: ReadonlySet<string>): { readonly to: string; readonly ask: Ask } | undefined {
    const state = this.#state;
    const wanted = new Set([...this.#missingForDocker(), ...this.#space.reclaimed]);
    for (const address of this.#attempts.keys()) if (!wanted.has(address)) this.#attempts.delete(address);
    if (this.#request && now < this.#request.untilMs && wanted.has(this.#request.address)) return undefined;
    this.#request = undefined;
    if (!state.members.has(state.self) || !state.isReady) return undefined;
    const dueMsOf = (address: bigint): number => this.#attempts.get(address)?.dueMs ?? 0;
    const due = [...wanted].filter((address) => dueMsOf(address) <= now && holds(state.shared, address));
    for (const address of due.sort((a, b) => dueMsOf(a) - dueMsOf(b))) {
      const to = this.#donorOf(address, alive);
      if (to === undefined) continue;
      const [id, untilMs] = [state.random(), now + ANSWER_MS];
      this.#request = { id, to, address, untilMs };
      this.#attempts.set(address, { refusals: 0, ...this.#attempts.get(address), dueMs: untilMs });
      const { incarnation, options } = state;
      const bits = this.#bitsAround(address);
      return { to, ask: { kind: 'ask', pool: options.pool, session: id, incarnation, address, bits } };
    }
    return undefined;
  }

  #donorOf(address: bigint, alive: ReadonlySet<string>): string | undefined {
    const { self, incarnation } = this.#state;
    const owner = this.#state
      .others()
      .find(({ name, record }) => alive.has(name) && anyHolds(record.allocation.own, address));
    if (owner === undefined) return undefined;
    const { transfers, docker } = owner.record.allocation;
    // A donor makes one transfer at a time to each host.
    if (transfers.some((each) => each.to === self && each.incarnation === incarnation)) return undefined;
    // A donor refuses every address of its block for Docker, also one that no container has.
    return anyHolds(docker, address) && !this.#space.isSeenElsewhere(address) ? undefined : owner.name;
  }

  /** The size of the block to ask for. A larger one could contain the addresses of other absent hosts. */
  #bitsAround(address: bigint): number {
    const { formerDocker } = this.#state;
    if (formerDocker !== undefined && holds(formerDocker, address)) return formerDocker.bits;
    const distances = new Set(
      Array.from(this.#space.reclaimed, (each) => (each ^ address).toString(2).length),
    );
    let bits = firstBits(this.#state);
    while (distances.has(bits + 1)) bits++;
    return bits;
  }

  refused(now: number, from: string, { session, reason }: Refuse): void {
    if (this.#request?.id !== session || this.#request.to !== from) return;
    const { address } = this.#request;
    const attempt = this.#attempts.get(address)!;
    this.#request = undefined;
    attempt.refusals = reason === 'address-taken' ? attempt.refusals + 1 : 0;
    attempt.dueMs = now + (attempt.refusals === 0 ? BUSY_MS : CONFIRM_MS);
    if (attempt.refusals < REFUSALS_NEEDED) return;
    attempt.dueMs = now + REPEAT_MS;
    const { formerDocker, events } = this.#state;
    if (this.#space.reclaimed.has(address)) events.push({ type: 'duplicate', address });
    if (formerDocker && holds(formerDocker, address)) this.#loseDocker(formerDocker);
  }
}
