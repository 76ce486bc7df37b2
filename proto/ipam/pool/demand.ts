/** Counts this host's free addresses, and requests more from other hosts when few are left. */
import type { Ask, Refusal } from '../ask.ts';
import { anyHolds, intersect, total } from '../block.ts';
import type { Block } from '../block.ts';
import { nextBlockBits } from '../rules/reserve.ts';
import type { Space } from '../space.ts';
import type { PoolState } from '../state/pool-state.ts';
import { Asking } from './asking.ts';

/** `empty`: none is left; `low`: few are left. */
type Shortage = 'empty' | 'low';

/** Minimum interval between counts of free space. */
const COUNT_MS = 1_000;
const LOW_PAUSE_MS = 30_000;

export class Demand {
  readonly #state: PoolState;
  readonly #space: Space;
  readonly #asking: Asking;
  /** A pending need for more addresses. `owned` is how many this host had when the need arose. */
  #more: { readonly why: Shortage; readonly owned: bigint; readonly bits: number } | undefined;
  /** This specific address is needed. */
  #address: bigint | undefined;
  #countedMs = -Infinity;
  #lowUntilMs = -Infinity;

  constructor(state: PoolState, space: Space) {
    this.#state = state;
    this.#space = space;
    this.#asking = new Asking(state);
  }

  get refusals(): ReadonlyMap<string, Refusal | 'silent'> {
    return this.#asking.reasons;
  }

  get awaitsAnswer(): boolean {
    return this.#asking.awaitsAnswer;
  }

  nextDeadline(): number {
    return this.#asking.nextDeadline();
  }

  /** `bits` is the least size of the block. */
  needMore(why: Shortage, bits = 0): void {
    const more = this.#more;
    if (more === undefined || (more.why === 'low' && why === 'empty') || bits > more.bits)
      this.#more = { why, owned: total(this.#state.usable()), bits };
  }

  needAddress(address: bigint): void {
    this.#address = address;
  }

  stop(): void {
    this.#more = undefined;
    this.#address = undefined;
    this.#asking.reset();
  }

  refused(now: number, from: string, reason: Refusal): void {
    this.#asking.refused(now, from, reason);
  }

  /** Call after blocks were transferred away, so that the next count is not delayed. */
  countSoon(): void {
    this.#countedMs = -Infinity;
  }

  /** Counts the free addresses, and requests more if few are left. */
  count(now: number): void {
    const { available, preferred } = this.#state;
    if (now < this.#countedMs + COUNT_MS && available === this.#state.counted) return;
    this.#countedMs = now;
    const blocks = this.#state.forEndpoints();
    const outside = this.#space.outsideServices(blocks);
    const free = this.#space.count(outside);
    // Announcing only the creator's share keeps requests for the reserve from draining it.
    const offered = (preferred && this.#space.count(intersect(outside, [preferred]))) || free;
    // A host that has only the service block left is asked last.
    if (offered > 0n) this.#state.setFreeBits(offered.toString(2).length - 1);
    else this.#state.setFreeBits(this.#space.count(blocks) > 0n ? 0 : -1);
    const isLow = free * 8n < total(blocks);
    if (!isLow || now < this.#lowUntilMs) return;
    this.#lowUntilMs = now + LOW_PAUSE_MS;
    if (this.#more === undefined) this.needMore('low');
  }

  /** The next request, if one is due. */
  poll(now: number, alive: ReadonlySet<string>): { readonly to: string; readonly ask: Ask } | undefined {
    if (!this.isOpen) return undefined;
    const { session, incarnation, options } = this.#state;
    const usable = this.#state.forEndpoints();
    if (this.#address !== undefined && anyHolds(usable, this.#address)) this.#address = undefined;
    if (this.#more !== undefined && this.#isMet(this.#more, usable)) this.#more = undefined;
    if (this.#more?.why === 'low' && this.#more.bits === 0 && !this.#hasRicherHost(alive))
      this.#more = undefined;
    if (!this.isOpen) {
      this.#asking.reset();
      return undefined;
    }
    // Our own blocks are unusable until this host is ready, but may be sufficient.
    if (!this.#state.isReady) return undefined;
    const isSized = this.#address === undefined;
    const bits = isSized ? Math.max(nextBlockBits(this.#state), this.#more!.bits) : undefined;
    const question = this.#asking.poll(now, alive, this.#address, bits);
    if (question === undefined) return undefined;
    const { to, address } = question;
    return {
      to,
      ask: {
        kind: 'ask',
        pool: options.pool,
        session,
        incarnation,
        address,
        ...(bits !== undefined && { bits }),
      },
    };
  }

  get isOpen(): boolean {
    return this.#more !== undefined || this.#address !== undefined;
  }

  /**
   * Whether a live host can give half of its free addresses, and still have more than this one has now.
   * Otherwise the hosts of a nearly full subnet would pass the last addresses back and forth for ever.
   */
  #hasRicherHost(alive: ReadonlySet<string>): boolean {
    const { freeBits } = this.#state;
    return this.#state.others().some(({ name, record }) => alive.has(name) && record.freeBits > freeBits + 1);
  }

  #isMet({ why, owned }: { why: Shortage; owned: bigint }, usable: Block[]): boolean {
    if (total(this.#state.usable()) > owned) return true;
    return why === 'empty' ? this.#space.hasFree(usable) : this.#asking.rounds > 0;
  }
}
