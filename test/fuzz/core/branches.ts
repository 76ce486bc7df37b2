/** Counts the branches of the instrumented core: for the fuzzer, for the report, and to notice a hang. */
import { readFileSync } from 'node:fs';
import { PROGRAM_ROOT } from '../../../agent/platform/base/program-root.ts';
import type { OwnCoverage, Share } from '../catalogue.ts';

/** An honest input ends after a few million branches (loop.ts). */
const HANG_BRANCHES = 50_000_000;

export class Branches implements OwnCoverage {
  /** One counter for each direction of each branch, since the input began. */
  readonly counters: Uint8Array;
  /** The number of branches that the core has run since the input began. */
  run = 0;
  readonly #locations: readonly string[];
  readonly #everTaken: Uint8Array;

  constructor(locations: readonly string[]) {
    this.#locations = locations;
    this.counters = new Uint8Array(2 * locations.length);
    this.#everTaken = new Uint8Array(2 * locations.length);
  }

  readonly count = (direction: number): void => {
    const count = this.counters[direction]!;
    if (count === 0) this.#everTaken[direction] = 1;
    if (count < 255) this.counters[direction] = count + 1;
    if (++this.run > HANG_BRANCHES) throw new Error(`the core hangs at ${this.#locations[direction >> 1]}`);
  };

  beginInput(): void {
    this.counters.fill(0);
    this.run = 0;
  }

  forget(): void {
    this.#everTaken.fill(0);
  }

  /** Each inlined copy of a branch counts separately. */
  share(): Share {
    const covered = this.#everTaken.reduce((sum, isTaken) => sum + isTaken, 0);
    return { covered, total: this.#everTaken.length };
  }

  /** Lists each source line with a direction that was never taken, and how many were taken. */
  details(): string {
    const lines = new Map<string, Share>();
    for (const [direction, isTaken] of this.#everTaken.entries()) {
      const location = this.#locations[direction >> 1]!;
      const { covered = 0, total = 0 } = lines.get(location) ?? {};
      lines.set(location, { covered: covered + isTaken, total: total + 1 });
    }

    return [...lines]
      .filter(([, { covered, total }]) => covered < total)
      .sort(([a], [b]) => a.localeCompare(b, 'en', { numeric: true }))
      .map(([location, { covered, total }]) => `${location}\t${covered}/${total}\t${sourceAt(location)}\n`)
      .join('');
  }
}

function sourceAt(location: string): string {
  const [file = '', line] = location.split(':');
  if (!file.startsWith('core-wasm/')) return '';
  return readFileSync(new URL(file, PROGRAM_ROOT), 'utf8').split('\n')[Number(line) - 1]?.trim() ?? '';
}
