/** Measures for how long conditions have held, for code that looks at the cluster in steps. */

/** Records that a condition holds in this step. True if it has held in all steps for at least this time. */
export type HasLasted = (condition: string, durationMs: number) => boolean;

export class Conditions {
  /** The conditions that held in the latest step, each with the time since when. */
  #since = new Map<string, number>();

  /** Begins a step. A condition that the step does not record starts again. */
  step(now: number): HasLasted {
    const [before, since] = [this.#since, new Map<string, number>()];
    this.#since = since;
    return (condition, durationMs) => {
      since.set(condition, before.get(condition) ?? now);
      return now - since.get(condition)! >= durationMs;
    };
  }

  clear(): void {
    this.#since = new Map();
  }
}
