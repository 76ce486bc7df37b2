/** Undoes changes of the core's memory, which is too large to copy. A page is saved at its first change. */
const PAGE_BITS = 10;

export class Journal {
  readonly #memory: Uint8Array;
  readonly #isSaved: Uint8Array;
  #saved: { readonly page: number; readonly bytes: Uint8Array }[] = [];

  constructor(memory: Uint8Array) {
    this.#memory = memory;
    this.#isSaved = new Uint8Array(memory.length >>> PAGE_BITS);
  }

  /** Call before the bytes change. */
  save(at: number, bytes: number): void {
    const last = (at + bytes - 1) >>> PAGE_BITS;
    for (let page = at >>> PAGE_BITS; page <= last; page++) {
      if (this.#isSaved[page] !== 0) continue;

      this.#isSaved[page] = 1;
      const content = this.#memory.subarray(page << PAGE_BITS, (page + 1) << PAGE_BITS);
      this.#saved.push({ page, bytes: Buffer.from(content) });
    }
  }

  /** Makes the present content the one that `undo` returns to. */
  keep(): void {
    for (const { page } of this.#saved) this.#isSaved[page] = 0;
    this.#saved = [];
  }

  undo(): void {
    for (const { page, bytes } of this.#saved) this.#memory.set(bytes, page << PAGE_BITS);
    this.keep();
  }
}
