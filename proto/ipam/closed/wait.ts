/** Tells when a condition has held for some time. */
export class Wait {
  readonly #ms: number;
  untilMs = Infinity;

  constructor(ms: number) {
    this.#ms = ms;
  }

  isOver(now: number, holds: boolean): boolean {
    this.untilMs = holds ? Math.min(this.untilMs, now + this.#ms) : Infinity;
    if (now < this.untilMs) return false;
    this.untilMs = now + this.#ms;
    return true;
  }
}
