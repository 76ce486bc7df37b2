/** Remembers which keys have changed lately, so that a reader of a large table can handle only those. */

/** A reader that is further behind reads the whole table, which then costs little for each change. */
const KEPT = 256;

export class ChangeLog {
  readonly #keys: string[] = [];
  #version = 0;

  /** The number of changes so far. */
  get version(): number {
    return this.#version;
  }

  add(key: string): void {
    this.#keys[this.#version++ % KEPT] = key;
  }

  /** The keys that have changed after this version, or undefined if any key may have. */
  since(version = -Infinity): Set<string> | undefined {
    if (this.#version - version > KEPT) return undefined;
    const keys = new Set<string>();
    for (let at = version; at < this.#version; at++) keys.add(this.#keys[at % KEPT]!);
    return keys;
  }
}
