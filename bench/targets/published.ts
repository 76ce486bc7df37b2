/**
 * Keeps the newest figure of each comparison in targets.json, and puts them into the page of benchmarks and
 * the README.
 */
import { existsSync, readFileSync } from 'node:fs';
import { BenchError } from '../harness/errors.ts';
import { COMPARISONS } from './comparisons.ts';
import type { Comparison } from './comparisons.ts';
import { ratioText, valueText } from './report.ts';
import type { TargetFigure, TargetsResult } from './report.ts';

/** The contents of targets.json. Each run has only the figures that no later run has replaced. */
export interface TargetsFile {
  readonly schema: 2;
  readonly runs: readonly TargetsResult[];
}

/** The README's rows, in which a higher ratio is always better. */
const HEADLINES = [
  'hosts/tcp1',
  'apps/nginx',
  'service/vip-connects',
  'encrypted-gro/tcp1',
  'encrypted-wireguard/tcp1',
  'apps-encrypted/nginx',
  'apps-wireguard/nginx',
];
/** The rows of the page of benchmarks. The other comparisons serve the development of overlayd. */
export const PUBLISHED: readonly string[] = [
  ...HEADLINES,
  'hosts/rtt',
  'hosts/connects',
  'service/vip-tcp1',
  'gro/tcp1',
  'encrypted-gro/rtt',
  'encrypted-wireguard/rtt',
  'apps-encrypted/bulk-p50',
  'off-kernel/tcp1',
  'off-kernel/rtt',
  'same-host/tcp1',
  'outbound/tcp1',
  'egress/tcp1',
  'egress-encrypted/tcp1',
  'policy/connects',
  'pods/service-connects',
  'pods/after-direct',
];
const UNENCRYPTED_REFERENCE = /^(encrypted-gro|apps-encrypted|egress-encrypted)\//;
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
  const head = ['Path', 'Load', 'overlayd', 'Compared with', 'Its figure', 'Ratio (least–most)'];
  const rows = measured(runs, PUBLISHED).map(([comparison, figure]) => [
    comparison.title,
    comparison.load.title,
    valueText(figure, 'subject'),
    referenceTitle(comparison),
    valueText(figure, 'reference'),
    ratioText(figure),
  ]);
  const shown = runs.filter(({ figures }) => figures.some(({ id }) => PUBLISHED.includes(id)));
  return page.replace(TABLE, tableOf([head, ...rows])).replace(CONDITIONS, conditionsOf(shown));
}

/** Replaces the README's table of speed. */
export function withHeadlines(readme: string, runs: readonly TargetsResult[]): string {
  if (!TABLE.test(readme)) throw new BenchError('the README lacks the table "Path"');
  const rows = measured(runs, HEADLINES).map(([comparison, figure]) => [
    comparison.title,
    comparison.load.title,
    `${figure.ratio!.median.toFixed(2)} ×`,
    referenceTitle(comparison),
  ]);
  return readme.replace(TABLE, tableOf([['Path', 'Load', 'Speed', 'Compared with'], ...rows]));
}

function measured(runs: readonly TargetsResult[], ids: readonly string[]): [Comparison, TargetFigure][] {
  const figures = new Map(runs.flatMap((run) => run.figures).map((figure) => [figure.id, figure]));
  return COMPARISONS.filter(({ id }) => ids.includes(id) && figures.has(id)).map((each) => [
    each,
    figures.get(each.id)!,
  ]);
}

function referenceTitle({ id, reference }: Comparison): string {
  return reference.title.replace(', GRO', '') + (UNENCRYPTED_REFERENCE.test(id) ? ', unencrypted' : '');
}

/** The columns are aligned as Prettier aligns them. */
function tableOf([head, ...rows]: readonly [string[], ...string[][]]): string {
  const widths = head.map((_, column) => Math.max(...[head, ...rows].map((cells) => cells[column]!.length)));
  return [head, widths.map((width) => '-'.repeat(width)), ...rows]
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
