import { readFileSync } from 'node:fs';
import tap from 'tap';
import { PROGRAM_ROOT } from '../../agent/platform/base/program-root.ts';
import { COMPARISONS } from '../../bench/targets/comparisons.ts';
import { PUBLISHED, merged, readRuns, withFigures, withHeadlines } from '../../bench/targets/published.ts';
import { figureOf } from '../../bench/targets/report.ts';

const RUNS = readRuns(new URL('bench/results/targets.json', PROGRAM_ROOT));
const PAGE = readFileSync(new URL('docs/reference/benchmarks.md', PROGRAM_ROOT), 'utf8');

function verdictOf(id: string, subject: (number | undefined)[]): string | undefined {
  const comparison = COMPARISONS.find((each) => each.id === id)!;
  const samples = subject.map((value) => (value === undefined ? undefined : { value }));
  return figureOf(comparison, { subject: samples, reference: subject.map(() => ({ value: 10 })) }).verdict;
}

void tap.test('a target is judged by the ratio of the medians, in the direction of its load', async (t) => {
  t.equal(verdictOf('hosts/connects', [8, 9, 9.5]), 'met');
  t.equal(verdictOf('hosts/connects', [8, 8.5, 9.5]), 'within noise');
  t.equal(verdictOf('hosts/connects', [8, 8.5, undefined]), 'missed');
  t.equal(verdictOf('hosts/rtt', [8, 9, 12]), 'met');
  t.equal(verdictOf('hosts/rtt', [9, 11, 12]), 'within noise');
  t.equal(verdictOf('hosts/rtt', [11, 11, 12]), 'missed');
  t.equal(verdictOf('hosts/rtt', [undefined, undefined, undefined]), undefined, 'all rounds failed');
  t.equal(verdictOf('hosts/udp', [1, 1, 1]), undefined, 'there is no target');
});

void tap.test('the CPU time of a side is the median of its successful rounds', async (t) => {
  const subject = [undefined, ...[0.9, 0.5, 0.7].map((cpuPerGigabyte) => ({ value: 1, cpuPerGigabyte }))];
  const figure = figureOf(COMPARISONS[0]!, { subject, reference: [{ value: 1 }] });
  t.same([figure.subject.cpuPerGigabyte?.median, figure.reference.cpuPerGigabyte], [0.7, undefined]);
});

void tap.test('the share of frames through each daemon is the median of the successful rounds', async (t) => {
  const subject = [undefined, ...[9, 1, 4].map((share) => ({ value: 1, daemonShares: [share, 10 - share] }))];
  t.same(figureOf(COMPARISONS[0]!, { subject, reference: [] }).daemonShares, [4, 6]);
});

void tap.test('the page of benchmarks has the recorded figures', async (t) => {
  t.equal(withFigures(PAGE, RUNS), PAGE, 'otherwise, run "npm run bench:publish"');
  t.throws(() => withFigures('# Benchmarks\n', RUNS), /lacks the table/);
});

void tap.test('the documented commands measure exactly the published rows', async (t) => {
  const method = readFileSync(new URL('docs/internals/benchmarking.md', PROGRAM_ROOT), 'utf8');
  const selected = [...method.matchAll(/--targets --filter '(.*)'/g)].flatMap(([, filter = '']) =>
    COMPARISONS.map(({ id }) => id).filter((id) => new RegExp(filter).test(id)),
  );
  t.strictSame(selected.toSorted(), PUBLISHED.toSorted());
});

void tap.test('the README has the recorded figures, and the ratio of the weakest path', async (t) => {
  const readme = readFileSync(new URL('README.md', PROGRAM_ROOT), 'utf8');
  t.equal(withHeadlines(readme, RUNS), readme, 'otherwise, run "npm run bench:publish"');
  const rates = RUNS.flatMap(({ figures }) => figures).filter(({ unit }) => unit.endsWith('/s'));
  const [weakest] = rates.toSorted((a, b) => a.ratio!.median - b.ratio!.median);
  t.match(readme, `The weakest path there reaches ${weakest!.ratio!.median.toFixed(2)} ×`);
});

void tap.test('a run replaces only the rows that it has measured', async (t) => {
  const runOf = (rounds: number, values: Record<string, number | undefined>): (typeof RUNS)[number] => ({
    ...RUNS[0]!,
    settings: { ...RUNS[0]!.settings, rounds },
    figures: Object.entries(values).map(([id, value]) =>
      figureOf(
        COMPARISONS.find((each) => each.id === id)!,
        {
          subject: [value === undefined ? undefined : { value }],
          reference: [{ value: 10 }],
        },
      ),
    ),
  });
  const earlier = [runOf(1, { 'hosts/tcp1': 1 }), runOf(4, { 'hosts/connects': 2, 'apps/nginx': 3 })];
  const latest = runOf(9, {
    'outbound/tcp1': 4,
    'hosts/tcp1': 5,
    'apps/nginx': undefined,
    'user-space/udp': 6,
  });
  const { runs } = merged(earlier, latest);
  t.equal(runs.length, 2, 'a run without a remaining figure is dropped');
  const page = withFigures(PAGE, runs);
  t.strictSame(page.match(/(?<=\| )0\.\d0(?= +\|$)/gm), ['0.50', '0.20', '0.30', '0.40']);
  t.match(page, 'medians of 4 to 9 rounds');
});
