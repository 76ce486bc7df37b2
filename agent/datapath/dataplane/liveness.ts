/** Measures the time since the packet loop last ran. A dead worker counts from its death until it is replaced. */
export class Liveness {
  readonly #diedMs = new Map<number, number>();

  died(slot: number, nowMs: number): void {
    this.#diedMs.set(slot, nowMs);
  }

  restarted(slot: number): void {
    this.#diedMs.delete(slot);
  }

  /** The time since the slowest worker last ran. `aliveMs` has the heartbeat ages of the live workers. */
  ageMs(nowMs: number, aliveMs: readonly number[]): number {
    return Math.max(0, ...aliveMs, ...[...this.#diedMs.values()].map((diedMs) => nowMs - diedMs));
  }
}
