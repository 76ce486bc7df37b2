/** Counts the steps of a campaign, so that a verb which never succeeds does not pass in silence. */
import { STEPS } from './steps.ts';

export class Tally {
  readonly #counts = new Map(Object.keys(STEPS).map((verb) => [verb, { drawn: 0, executed: 0 }]));

  note(line: string, isExecuted: boolean): void {
    const counts = this.#counts.get(line.split(' ')[0]!);
    if (counts === undefined) return;
    counts.drawn++;
    if (isExecuted) counts.executed++;
  }

  neverExecuted(): string[] {
    return [...this.#counts].flatMap(([verb, { executed }]) => (executed === 0 ? verb : []));
  }

  table(): string {
    const rows = [...this.#counts].map(([verb, { drawn, executed }]) => [verb, `${drawn}`, `${executed}`]);
    return [['step', 'drawn', 'executed'], ...rows]
      .map(([verb, ...numbers]) => verb!.padEnd(10) + numbers.map((each) => each.padStart(9)).join(''))
      .join('\n');
  }
}
