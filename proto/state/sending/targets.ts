/** Chooses the receivers of messages about a scope. */
import type { Rng } from '../../env.ts';
import type { Lag } from '../../lag.ts';
import type { Store } from '../log/store.ts';
import type { Update } from '../wire/messages.ts';
import { encodeDelta, encodeUpdate } from '../wire/messages.ts';

/** Up to this many peers get each UPDATE directly. In larger groups, receivers forward it (epidemic.ts). */
export const DIRECT_MAX = 32;
/** Up to this many hosts get an update directly if the send rate allows: as DELTA, which no host forwards. */
export const MEDIUM_MAX = 128;

export class Targets {
  readonly #self: string;
  readonly #store: Store;
  readonly #rng: Rng;
  readonly #lag: Lag;
  /** The number of members of a closed cluster. A host that starts has met only some of them. */
  admitted: () => number = () => 0;

  constructor(self: string, store: Store, rng: Rng, lag: Lag) {
    this.#lag = lag;
    this.#self = self;
    this.#store = store;
    this.#rng = rng;
  }

  /** Interested peers, without this host. */
  peers(scope: number): string[] {
    return this.#store.interested(scope).filter((name) => name !== this.#self);
  }

  /** Whether updates are sent directly to all interested peers. */
  isDirect(scope: number): boolean {
    const names = this.#store.interested(scope);
    return names.length <= DIRECT_MAX || (names.length === DIRECT_MAX + 1 && names.includes(this.#self));
  }

  isMedium(scope: number): boolean {
    return !this.isDirect(scope) && this.#store.interested(scope).length <= MEDIUM_MAX;
  }

  /** Whether the receivers of an UPDATE may forward it, although this host can reach all of them itself. */
  avoidsEpidemic(scope: number): boolean {
    const admitted = this.admitted();
    return this.isMedium(scope) || (admitted > DIRECT_MAX + 1 && admitted <= MEDIUM_MAX);
  }

  /** The least time that the receivers get for a response. */
  patienceMs(now: number): number {
    return this.#lag.waitMs(now, 'response');
  }

  /** Encodes an update that its receiver need not forward. */
  encodeDirect(update: Update): Uint8Array {
    return this.avoidsEpidemic(update.scope) ? encodeDelta(update, 0) : encodeUpdate(update);
  }

  /** `count` different random items, or all. */
  sample<T>(items: readonly T[], count: number): T[] {
    const pool = [...items];
    for (let i = 0; i < Math.min(count, pool.length); i++) {
      const j = i + Math.floor(this.#rng.float() * (pool.length - i));
      [pool[i], pool[j]] = [pool[j]!, pool[i]!];
    }
    return pool.slice(0, count);
  }
}

/** ceil(log10(n + 1)) without floating-point logarithms, so that all platforms agree. */
export function decades(n: number): number {
  let result = 0;
  for (let bound = 1; bound < n + 1; bound *= 10) result++;
  return Math.max(1, result);
}
