/** Tells when a condition has held for some time. */
export class Wait {
  readonly #ms: number;
  #times = 1;
  untilMs = Infinity;

  constructor(ms: number) {
    this.#ms = ms;
  }

  /** `times` multiplies the time. The wait starts again when it changes. */
  isOver(now: number, holds: boolean, times = 1): boolean {
    if (times !== this.#times) this.untilMs = Infinity;
    this.#times = times;
    this.untilMs = holds ? Math.min(this.untilMs, now + times * this.#ms) : Infinity;
    if (now < this.untilMs) return false;
    this.untilMs = now + times * this.#ms;
    return true;
  }
}
