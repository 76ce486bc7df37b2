import type { Rng } from '../env.ts';
import { below } from '../rng.ts';

/**
 * A random permutation of the indexes 0 .. n-1, computed on demand: a Fisher–Yates shuffle that stores only its swaps. Each index occurs once in a
 * round. An index that is added during a round gets a random position in the rest of it.
 */
export class ProbeOrder {
  readonly #rng: Rng;
  /** Position → the index that was swapped there. */
  readonly #swapped = new Map<number, number>();
  #next = 0;

  constructor(rng: Rng) {
    this.#rng = rng;
  }

  /** The next of `size` indexes; undefined at the end of the round. */
  next(size: number): number | undefined {
    if (this.#next >= size) return undefined;
    const from = this.#next++;
    const to = from + below(this.#rng, size - from);
    const place = this.#swapped.get(to) ?? to;
    if (to !== from) this.#swapped.set(to, this.#swapped.get(from) ?? from);
    this.#swapped.delete(from);
    return place;
  }

  restart(): void {
    this.#swapped.clear();
    this.#next = 0;
  }
}
