import tap from 'tap';
import { median, medianInterval } from '../../bench/harness/statistics.ts';
import { parseOptions } from '../../bench/options.ts';
import { COMPARISONS } from '../../bench/targets/comparisons.ts';
import type { Comparison } from '../../bench/targets/comparisons.ts';
import { NOISE_BOUND, needsRound, noiseOf } from '../../bench/targets/noise.ts';
import { alternate } from '../../bench/targets/rounds.ts';
import type { Sample } from '../../bench/targets/rounds.ts';
import type { Setup } from '../../bench/targets/setups.ts';
import { SeededRng, below } from '../../proto/rng.ts';
import { testSeed } from '../seed.ts';

const TRIALS = 2_000;
const LIMITS = { runs: 10, maxRuns: 60 };
const [QUIET, NOISY, BROKEN] = [COMPARISONS[0]!, COMPARISONS[1]!, COMPARISONS[2]!];

/** Draws ratios whose true median is 1. One in ten is an outlier, as on a disturbed machine. */
function ratioSource(): () => number {
  const rng = new SeededRng(testSeed());
  const uniform = (): number => below(rng, 1_000_001) / 1_000_000 - 0.5;
  return () => Math.exp((uniform() + uniform()) * (below(rng, 10) === 0 ? 1.5 : 0.2));
}

function coversOne(ratios: readonly number[]): boolean {
  const { lower, upper } = medianInterval(ratios)!;
  return lower <= 1 && 1 <= upper;
}

function shareOf<T>(trials: readonly T[], holds: (trial: T) => boolean): number {
  return trials.filter(holds).length / trials.length;
}

async function sampleOf(comparison: Comparison, setup: Setup, round: number): Promise<Sample | undefined> {
  if (comparison === BROKEN) return undefined;
  return { value: comparison === NOISY && setup === comparison.subject ? 1 + (round % 2) : 1 };
}

void tap.test('the ends of the interval have the ranks of the sign test', async (t) => {
  const ranks = (count: number): number[] => Array.from({ length: count }, (_, index) => count - index);
  t.equal(medianInterval([]), undefined);
  t.equal(medianInterval(ranks(5)), undefined);
  t.strictSame(medianInterval(ranks(6)), { lower: 1, upper: 6 });
  t.strictSame(medianInterval(ranks(10)), { lower: 2, upper: 9 });
  t.strictSame(medianInterval(ranks(25)), { lower: 8, upper: 18 });
  t.strictSame(medianInterval(ranks(100)), { lower: 40, upper: 61 });
  t.equal(noiseOf(ranks(25)), 5);
});

void tap.test('the interval contains the true median in about 95 % of the trials', async (t) => {
  const draw = ratioSource();
  const trials = Array.from({ length: TRIALS }, () => Array.from({ length: 25 }, draw));
  const coverage = shareOf(trials, coversOne);
  t.ok(coverage > 0.93 && coverage < 0.98, `the coverage is ${coverage}`);
});

void tap.test('rounds that end by their noise give a ratio within the bound', async (t) => {
  const draw = ratioSource();
  const trials = Array.from({ length: TRIALS }, () => {
    const ratios: number[] = [];
    while (needsRound(ratios.length, ratios, LIMITS)) ratios.push(draw());
    return ratios;
  });
  const coverage = shareOf(trials, coversOne);
  const accuracy = shareOf(trials, (ratios) => Math.abs(median(ratios) - 1) < NOISE_BOUND);
  t.ok(coverage > 0.9, `the coverage is ${coverage}`);
  t.ok(accuracy > 0.9, `the share of ratios within the bound is ${accuracy}`);
});

void tap.test('only a noisy comparison gets further rounds, up to the limit', async (t) => {
  const { values } = await alternate([QUIET, NOISY, BROKEN], sampleOf, { ...LIMITS, limitMs: Infinity });
  const rounds = Array.from(values.values(), ({ subject }) => subject.length);
  t.strictSame(rounds, [10, 60, 10]);
});

void tap.test('the side that goes first alternates', async (t) => {
  const order: string[] = [];
  const record: typeof sampleOf = (comparison, setup, round) => {
    order.push(setup === comparison.subject ? 'subject' : 'reference');
    return sampleOf(comparison, setup, round);
  };
  await alternate([NOISY], record, { runs: 2, limitMs: Infinity });
  t.strictSame(order, ['subject', 'reference', 'reference', 'subject']);
});

void tap.test('a finished comparison leaves the rest of the time limit to the others', async (t) => {
  let clockMs = 0;
  const tick: typeof sampleOf = (comparison, setup, round) => {
    clockMs++;
    return sampleOf(comparison, setup, round);
  };
  const { count } = await alternate([QUIET, NOISY], tick, { ...LIMITS, limitMs: 51 }, () => clockMs);
  t.equal(count, 15);
});

void tap.test('--runs alone fixes the number of rounds', async (t) => {
  const limitsOf = (...flags: string[]): (number | undefined)[] => {
    const { runs, maxRuns } = parseOptions(flags, { peers: [], metrics: [], comparisons: [] });
    return [runs, maxRuns];
  };
  t.strictSame(limitsOf('--targets'), [10, 60]);
  t.strictSame(limitsOf('--compare'), [10, 60]);
  t.strictSame(limitsOf('--targets', '--runs', '3'), [3, undefined]);
  t.strictSame(limitsOf('--targets', '--runs', '3', '--max-runs', '20'), [3, 20]);
});
