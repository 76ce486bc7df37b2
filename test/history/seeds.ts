/** Runs the histories of consecutive seeds, and counts their steps, so that no verb fails in silence. */
import { commandsOf } from './conditions.ts';
import { runSeed, shrink } from './history.ts';
import type { RunOptions } from './history.ts';
import { Broken } from './promises.ts';
import { STEPS } from './steps.ts';

export interface SeedsOptions extends RunOptions {
  readonly shrinks: boolean;
  /** Gets each failed history at once, and each verb that never succeeded at the end. */
  readonly onFailure: (text: string) => void;
}

export const describeFailure = (history: string, failure: Error): string =>
  `${history}\n    ${failure instanceof Broken ? failure.message : failure.stack}`;

/** Resolves to a table of the drawn and the executed steps. */
export async function runSeeds(first: number, count: number, options: SeedsOptions): Promise<string> {
  // The row "&" counts the lines whose steps run at the same time.
  const verbs = [...Object.keys(STEPS), '&', 'crash', 'blackout'];
  const counts = new Map(verbs.map((verb) => [verb, { drawn: 0, executed: 0 }]));
  const note = (line: string, isExecuted: boolean): void => {
    const commands = commandsOf(line);
    const drawn = commands.flatMap(({ verb, interruption }) =>
      interruption ? [verb, interruption.kind] : verb,
    );
    if (commands.length > 1) drawn.push('&');

    for (const ofVerb of drawn.flatMap((verb) => counts.get(verb) ?? [])) {
      ofVerb.drawn++;
      if (isExecuted) ofVerb.executed++;
    }
  };

  for (let seed = first; seed < first + count; seed++) {
    const { history, failure } = await runSeed(seed, options, note);
    if (failure === undefined) continue;

    const shortest = options.shrinks
      ? await shrink(history, failure, options)
      : ([history, failure] as const);
    options.onFailure(describeFailure(shortest[0], shortest[1]));
  }

  for (const [verb, { drawn, executed }] of counts)
    if (executed === 0)
      options.onFailure(`The step "${verb}" was drawn ${drawn} times, and never succeeded.`);

  const rows = Array.from(counts, ([verb, { drawn, executed }]) => [verb, `${drawn}`, `${executed}`]);
  return [['step', 'drawn', 'executed'], ...rows]
    .map(([verb, ...numbers]) => verb!.padEnd(10) + numbers.map((each) => each.padStart(9)).join(''))
    .join('\n');
}
