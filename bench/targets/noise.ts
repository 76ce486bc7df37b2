/**
 * The noise of a comparison's ratio, and the rule that adds rounds until the noise is small enough.
 *
 * The ratio is the median of the ratios of single rounds, and its noise is half the width of that median's
 * 95 % confidence interval. The rule never looks at the target, so it favours neither side.
 */
import { medianInterval } from '../harness/statistics.ts';

export const NOISE_BOUND = 0.05;
/** The output of a run and the page of benchmarks both have these sentences. */
export const NOISE_METHOD: readonly string[] = [
  'In a row that states its noise, the ratio is the median of the ratios of single rounds.',
  "The noise is half the width of that median's 95 % confidence interval, which comes from the order statistics (sign test).",
  `An asterisk marks a row whose rounds ended before its noise was below ${NOISE_BOUND}.`,
];

export interface RoundLimits {
  /** Each comparison gets at least this many rounds. */
  readonly runs: number;
  /** A noisy comparison gets up to this many rounds. Absent: no more than `runs`. */
  readonly maxRuns?: number | undefined;
}

/** Returns undefined if there are too few ratios for a confidence interval. */
export function noiseOf(ratios: readonly number[]): number | undefined {
  const interval = medianInterval(ratios);
  return interval && (interval.upper - interval.lower) / 2;
}

export function isNoisy(noise: number | undefined): boolean {
  return noise === undefined || noise >= NOISE_BOUND;
}

/** `ratios` has one entry for each of the `rounds` in which both sides have succeeded. */
export function needsRound(rounds: number, ratios: readonly number[], limits: RoundLimits): boolean {
  const { runs, maxRuns = runs } = limits;
  if (rounds < runs) return true;
  const hasAlwaysFailed = ratios.length === 0;
  return rounds < maxRuns && !hasAlwaysFailed && isNoisy(noiseOf(ratios));
}
