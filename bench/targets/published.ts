/**
 * Keeps the newest figure of each comparison in targets.json, and puts them into the page of benchmarks and
 * the README.
 */
import { existsSync, readFileSync } from 'node:fs';
import { threadsText } from '../../agent/platform/config/threads.ts';
import { BenchError } from '../harness/errors.ts';
import { TARGETS } from '../options.ts';
import { COMPARISONS } from './comparisons.ts';
import type { Comparison } from './comparisons.ts';
import { NOISE_METHOD } from './noise.ts';
import { dockerSentences, noiseText, ratioText, valueText } from './report.ts';
import type { TargetFigure, TargetsResult } from './report.ts';

/** The contents of targets.json. Each run has only the figures that no later run has replaced. */
export interface TargetsFile {
  readonly schema: 2;
  readonly runs: readonly TargetsResult[];
}

interface Row {
  readonly comparison: Comparison;
  readonly figure: TargetFigure;
  /** The run that has measured the figure. */
  readonly run: TargetsResult;
}

/** The README's rows, which have the default settings. A higher ratio is always better. */
const HEADLINES = [
  'encrypted-gro/tcp1',
  'encrypted-wireguard/tcp1',
  'apps-encrypted/nginx',
  'apps-wireguard/nginx',
];
/** The rows of the page of benchmarks. The other comparisons serve the development of overlayd. */
export const PUBLISHED: readonly string[] = [
  ...HEADLINES,
  'apps-wireguard/redis50',
  'hosts/tcp1',
  'apps/nginx',
  'service/vip-connects',
  'hosts/rtt',
  'hosts/connects',
  'service/vip-tcp1',
  'service/vip-after-direct',
  'gro/tcp1',
  'encrypted-gro/rtt',
  'encrypted-wireguard/rtt',
  'apps-encrypted/bulk-p50',
  'off-kernel/tcp1',
  'off-kernel/rtt',
  'same-host-1450/tcp1',
  'outbound-1450/tcp1',
  'egress/tcp1',
  'egress/connects',
  'egress-encrypted/tcp1',
  'policy/connects',
  'pods/service-connects',
  'pods/after-direct',
  ...COMPARISONS.map(({ id }) => id).filter((id) => id.startsWith('paths-')),
];
/** While a row at an equal MTU has no figure, the page shows the row against Docker's default bridge. */
const SUBSTITUTES: Readonly<Record<string, string>> = {
  'same-host-1450/tcp1': 'same-host/tcp1',
  'outbound-1450/tcp1': 'outbound/tcp1',
};
const UNENCRYPTED_REFERENCE = /^(encrypted-gro|apps-encrypted|egress-encrypted)\//;
const TABLE = /^\| Path .*\n(\|.*\n)+/m;
const CONDITIONS = /^The figures are medians of (.+\n)+/m;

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

/** Replaces the table of the page, and the paragraph about the machine and the method. */
export function withFigures(page: string, runs: readonly TargetsResult[]): string {
  if (!TABLE.test(page) || !CONDITIONS.test(page))
    throw new BenchError('the page lacks the table "Path" or the sentence "The figures are medians of"');
  const shown = measured(runs, PUBLISHED);
  const shownRuns = runs.filter((run) => shown.some((row) => row.run === run));
  const machines = [...new Set(shownRuns.map(machineOf))];
  const hasSeveral = machines.length > 1;

  const head = [
    'Path',
    'Load',
    'Congestion control',
    'overlayd',
    'Compared with',
    'Its figure',
    'Ratio (least–most)',
    'Rounds',
    'Noise',
  ];
  if (hasSeveral) head.push('Machine');
  const rows = shown.map(({ comparison, figure, run }) => [
    comparison.title,
    comparison.load.title,
    comparison.load.isUdp ? '' : congestionControlOf(figure, run),
    valueText(figure, 'subject'),
    referenceTitle(comparison),
    valueText(figure, 'reference'),
    ratioText(figure),
    String(figure.precision?.rounds ?? run.settings.rounds),
    noiseText(figure),
    ...(hasSeveral ? [String(machines.indexOf(machineOf(run)) + 1)] : []),
  ]);
  const conditions = [
    ...machineSentences(machines),
    ...dockerSentences(shownRuns.map(({ settings }) => settings)),
    ...methodSentences(shown),
  ];
  return page.replace(TABLE, tableOf([head, ...rows])).replace(CONDITIONS, `${conditions.join('\n')}\n`);
}

/** Replaces the README's table of speed. */
export function withHeadlines(readme: string, runs: readonly TargetsResult[]): string {
  if (!TABLE.test(readme)) throw new BenchError('the README lacks the table "Path"');
  const rows = HEADLINES.flatMap((id) => measured(runs, [id])).map(({ comparison, figure }) => [
    comparison.title,
    comparison.load.title,
    `${figure.ratio!.median.toFixed(2)} ×`,
    referenceTitle(comparison),
  ]);
  return readme.replace(TABLE, tableOf([['Path', 'Load', 'Speed', 'Compared with'], ...rows]));
}

function measured(runs: readonly TargetsResult[], ids: readonly string[]): Row[] {
  const recorded = new Map(runs.flatMap((run) => run.figures.map((figure) => [figure.id, { figure, run }])));
  const shown = new Set(ids.map((id) => (recorded.has(id) ? id : SUBSTITUTES[id])));
  return COMPARISONS.flatMap((comparison) => {
    const record = recorded.get(comparison.id);
    return record !== undefined && shown.has(comparison.id) ? [{ comparison, ...record }] : [];
  });
}

function congestionControlOf({ id, unit }: TargetFigure, { settings }: TargetsResult): string {
  if (settings.congestionControl !== undefined) return settings.congestionControl.toUpperCase();
  if (unit === 'Gb/s') return 'CUBIC';
  return id.includes('/bulk-') ? 'BBR beside CUBIC' : 'BBR';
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

function machineOf({ machine, settings, figures }: TargetsResult): string {
  const { cores, cpu, virtualization, kernel, node } = machine;
  const linux = `Linux ${kernel}${settings.bridgeNetfilter ? ', br_netfilter' : ''}`;
  const duration =
    settings.seconds === TARGETS.seconds ? '' : `, measured with \`--seconds ${settings.seconds}\``;
  const threads = Math.max(...figures.map(({ subject }) => subject.threads ?? 1));
  const assistants = threads > 1 ? ` (overlayd: ${threadsText(threads)})` : '';
  return `${cores} cores (${cpu}, virtualization: ${virtualization}) with ${linux} and Node.js ${node.slice(1)}${assistants}${duration}`;
}

function machineSentences(machines: readonly string[]): string[] {
  const start = 'The figures are medians of alternating rounds of `sudo npm run bench -- --targets`';
  if (machines.length === 1) return [`${start}, on ${machines[0]}.`];
  return [`${start}.`, ...machines.map((machine, index) => `Machine ${index + 1} has ${machine}.`)];
}

/** Describes only the methods that the rows have. */
function methodSentences(rows: readonly Row[]): string[] {
  const sentences = rows.some(({ figure }) => figure.precision !== undefined) ? [...NOISE_METHOD] : [];
  if (rows.some(({ figure }) => figure.precision === undefined))
    sentences.push(
      'A row with an empty noise column has the ratio of its two figures, and a fixed number of rounds.',
    );
  return sentences;
}
