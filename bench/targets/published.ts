/** Keeps the newest figure of each comparison in targets.json, and puts them into the page of benchmarks. */
import { existsSync, readFileSync } from 'node:fs';
import { BenchError } from '../harness/errors.ts';
import { COMPARISONS } from './comparisons.ts';
import { ratioText, valueText } from './report.ts';
import type { TargetsResult } from './report.ts';

/** The contents of targets.json. Each run has only the figures that no later run has replaced. */
export interface TargetsFile {
  readonly schema: 2;
  readonly runs: readonly TargetsResult[];
}

const HEAD = ['Path', 'Load', 'overlayd', 'Compared with', 'Its figure', 'Ratio (least–most)'];
/** These groups serve only the development of overlayd. */
const UNPUBLISHED = /^(.*-1450|user-space)\//;
const UNENCRYPTED_REFERENCE = /^(encrypted-gro|apps-encrypted)\//;
const TABLE = /^\| Path .*\n(\|.*\n)+/m;
const CONDITIONS = /^The figures are medians of .*?\.(?= [A-Z]|$)/m;

/** A file of another schema has no runs. */
export function readRuns(file: string | URL): readonly TargetsResult[] {
  return (existsSync(file) && (JSON.parse(readFileSync(file, 'utf8')) as Partial<TargetsFile>).runs) || [];
}

/** A comparison that has failed in all rounds keeps its earlier figure. */
export function merged(earlier: readonly TargetsResult[], latest: TargetsResult): TargetsFile {
  const figures = latest.figures.filter(({ ratio }) => ratio !== undefined);
  const ids = new Set(figures.map(({ id }) => id));
  const kept = earlier.map((run) => ({ ...run, figures: run.figures.filter(({ id }) => !ids.has(id)) }));
  return { schema: 2, runs: [...kept, { ...latest, figures }].filter((run) => run.figures.length > 0) };
}

/** Replaces the table of the page, and the sentence about the rounds and the machine. */
export function withFigures(page: string, runs: readonly TargetsResult[]): string {
  if (!TABLE.test(page) || !CONDITIONS.test(page))
    throw new BenchError('the page lacks the table "Path" or the sentence "The figures are medians of"');
  const figures = runs.flatMap((run) => run.figures).filter(({ id }) => !UNPUBLISHED.test(id));
  const rows = COMPARISONS.flatMap(({ id, title, load, reference }) => {
    const figure = figures.find((each) => each.id === id);
    if (figure === undefined) return [];
    const other =
      reference.title.replace(', GRO', '') + (UNENCRYPTED_REFERENCE.test(id) ? ', unencrypted' : '');
    const [own, its] = [valueText(figure, 'subject'), valueText(figure, 'reference')];
    return [[title, load.title, own, other, its, ratioText(figure)]];
  });
  const shown = runs.filter((run) => run.figures.some((figure) => figures.includes(figure)));
  return page.replace(TABLE, tableOf(rows)).replace(CONDITIONS, conditionsOf(shown));
}

/** The columns are aligned as Prettier aligns them. */
function tableOf(rows: readonly string[][]): string {
  const widths = HEAD.map((_, column) => Math.max(...[HEAD, ...rows].map((cells) => cells[column]!.length)));
  return [HEAD, widths.map((width) => '-'.repeat(width)), ...rows]
    .map((cells) => `| ${cells.map((cell, column) => cell.padEnd(widths[column]!)).join(' | ')} |\n`)
    .join('');
}

function conditionsOf(runs: readonly TargetsResult[]): string {
  const counts = runs.map(({ settings }) => settings.rounds);
  const rounds = [...new Set([Math.min(...counts), Math.max(...counts)])].join(' to ');
  const machines = runs.map(({ machine: { cores, cpu, virtualization, kernel, node }, settings }) => {
    const linux = `Linux ${kernel}${settings.bridgeNetfilter ? ', br_netfilter' : ''}`;
    return `on ${cores} cores (${cpu}, virtualization: ${virtualization}) with ${linux} and Node.js ${node.slice(1)}`;
  });
  const where = [...new Set(machines)].join(', or ');
  return `The figures are medians of ${rounds} rounds of \`sudo npm run bench -- --targets\`, ${where}.`;
}
