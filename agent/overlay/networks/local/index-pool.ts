/**
 * Allocates small integers for the data path's tables. A freed integer is reused last and after a pause,
 * because events about its last user may still be in flight.
 */
const REUSE_AFTER_MS = 2_000;

export class IndexPool {
  readonly #end: number;
  readonly #freed: { readonly index: number; readonly atMs: number }[] = [];
  #next: number;

  /** The pool has the integers from `first` up to, but not including, `end`. */
  constructor(first: number, end: number) {
    this.#next = first;
    this.#end = end;
  }

  /** Returns undefined if all integers are in use or were freed too recently. */
  take(nowMs: number): number | undefined {
    if (this.#next < this.#end) return this.#next++;
    const [oldest] = this.#freed;
    if (oldest === undefined || nowMs - oldest.atMs < REUSE_AFTER_MS) return undefined;
    this.#freed.shift();
    return oldest.index;
  }

  free(nowMs: number, index: number): void {
    this.#freed.push({ index, atMs: nowMs });
  }
}
