/** Mulberry32: small, seeded, good enough to flip bits. */
export class Dice {
  #state: number;

  constructor(seed: number) {
    this.#state = seed >>> 0;
  }

  /** An integer from 0 to `sides` - 1. */
  roll(sides: number): number {
    this.#state = (this.#state + 0x6d2b79f5) >>> 0;
    let z = this.#state;
    z = Math.imul(z ^ (z >>> 15), z | 1);
    z ^= z + Math.imul(z ^ (z >>> 7), z | 61);
    return ((z ^ (z >>> 14)) >>> 0) % sides;
  }

  oneIn(times: number): boolean {
    return this.roll(times) === 0;
  }

  /** One element of a list that is not empty. */
  pick<T>(choices: readonly T[]): T {
    return choices[this.roll(choices.length)] as T;
  }
}
