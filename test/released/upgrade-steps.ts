/** The commands and settings of the changelog's upgrade steps, so that tests type what operators type. */
import { readFileSync } from 'node:fs';
import { PROGRAM_ROOT } from '../../agent/platform/base/program-root.ts';

export type Phase = 'Before the first host' | 'On each host' | 'After the last host';

/**
 * Returns the first piece of code in the steps of a phase that contains `part`. `values` replaces its
 * placeholders, such as NAME.
 */
export function stepCode(phase: Phase, part: string, values: Readonly<Record<string, string>> = {}): string {
  const sections = readFileSync(new URL('CHANGELOG.md', PROGRAM_ROOT), 'utf8').split(/^#+ /m);
  const steps = sections.find((each) => each.startsWith(`${phase}\n`)) ?? '';
  const code = steps.split('`').find((each, index) => index % 2 === 1 && each.includes(part));
  if (code === undefined) throw new Error(`no upgrade step under "${phase}" has "${part}"`);

  return code.replaceAll(/\b([A-Z]+)\b…?/g, (text, name: string) => values[name] ?? text);
}
