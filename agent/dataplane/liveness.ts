/** Measures the time since the packet loop last ran. A dead worker counts from its death until it is replaced. */
export class Pulse {
  readonly #diedMs = new Map<number, number>();

  died(place: number, nowMs: number): void {
    this.#diedMs.set(place, nowMs);
  }

  revived(place: number): void {
    this.#diedMs.delete(place);
  }

  /** The time since the slowest worker last ran. `aliveMs` has the heartbeat ages of the live workers. */
  ageMs(nowMs: number, aliveMs: readonly number[]): number {
    return Math.max(0, ...aliveMs, ...[...this.#diedMs.values()].map((diedMs) => nowMs - diedMs));
  }
}
