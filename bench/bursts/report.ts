/** Renders the result of a part as a table with a column for each subject. */
import Table from 'cli-table3';
import { median, pairedRatio } from '../harness/statistics.ts';

export interface Row {
  readonly title: string;
  /** The number of digits after the point. */
  readonly digits: number;
  /** For each subject, the value of each round. The first subject is the reference. */
  readonly values: readonly (readonly number[])[];
}

export interface Result {
  readonly title: string;
  readonly rows: readonly Row[];
  readonly notes: readonly string[];
}

export function renderResult(subjects: readonly string[], { title, rows, notes }: Result): string {
  const table = new Table({ head: ['', ...subjects], style: { head: [], border: [], compact: true } });
  for (const row of rows) table.push([row.title, ...cellsOf(row)]);
  return `${[title, table.toString(), ...notes].join('\n')}\n\n`;
}

function cellsOf({ digits, values }: Row): string[] {
  return values.map((rounds, subject) => {
    const figure = median(rounds).toFixed(digits);
    if (subject === 0) return figure;
    const ratio = pairedRatio(rounds, values[0]!);
    return `${figure} (${ratio.median.toFixed(2)}x, ${ratio.lower.toFixed(2)}–${ratio.upper.toFixed(2)})`;
  });
}
