/**
 * Order statistics of repeated runs, and ratios to the reference taken in the same run.
 *
 * A shared machine disturbs single runs, never in a normal distribution: so medians with the extremes beside
 * them, no means and no standard deviations.
 */

export interface Summary {
  readonly median: number;
  readonly min: number;
  readonly max: number;
}

export interface Interval {
  readonly lower: number;
  readonly upper: number;
}

/** A 95 % confidence interval may miss on each side with this probability. */
const TAIL_PROBABILITY = 0.025;

/** Median of at least one value; of an even count the mean of the two in the middle. */
export function median(values: readonly number[]): number {
  if (values.length === 0) throw new RangeError('median of nothing');
  const sorted = [...values].sort((a, b) => a - b);
  const middle = sorted.length >> 1;
  const upper = sorted[middle]!;
  return sorted.length % 2 === 1 ? upper : (sorted[middle - 1]! + upper) / 2;
}

/** Nearest-rank quantile, `q` in (0, 1], of values already sorted ascending. */
export function quantileOfSorted(sorted: ArrayLike<number>, q: number): number {
  if (sorted.length === 0) throw new RangeError('quantile of nothing');
  if (!(q > 0 && q <= 1)) throw new RangeError(`quantile ${q} is outside (0, 1]`);
  return sorted[Math.ceil(q * sorted.length) - 1]!;
}

/** Undefined when every run failed. */
export function summarize(values: readonly number[]): Summary | undefined {
  if (values.length === 0) return undefined;
  return { median: median(values), min: Math.min(...values), max: Math.max(...values) };
}

/**
 * Ratio to the reference: of the medians; min and max over the runs, each against the reference of its own
 * run.
 *
 * `values[i]` and `reference[i]` belong to run i; undefined marks a run that failed. A pair lacking one side,
 * or whose reference is zero, counts for neither extreme. The ratio of medians may lie outside the paired
 * extremes.
 */
export function ratioToReference(
  values: readonly (number | undefined)[],
  reference: readonly (number | undefined)[],
): Summary | undefined {
  const own = values.filter(isNumber);
  const base = reference.filter(isNumber);
  if (own.length === 0 || base.length === 0 || median(base) === 0) return undefined;
  const paired = ratiosOfRounds(values, reference);
  const ratio = median(own) / median(base);
  if (paired.length === 0) return { median: ratio, min: ratio, max: ratio };
  return { median: ratio, min: Math.min(...paired), max: Math.max(...paired) };
}

/**
 * The quartiles of the ratios of single rounds. `values[i]` and `reference[i]` belong to round i, so a drift
 * of the machine's speed cancels out.
 */
export function pairedRatio(
  values: readonly number[],
  reference: readonly number[],
): { lower: number; median: number; upper: number } {
  const ratios = values.map((value, round) => value / reference[round]!).sort((a, b) => a - b);
  return {
    lower: quantileOfSorted(ratios, 0.25),
    median: median(ratios),
    upper: quantileOfSorted(ratios, 0.75),
  };
}

/** The ratio of each round. A round is left out if one side has failed, or if its reference is zero. */
export function ratiosOfRounds(
  values: readonly (number | undefined)[],
  reference: readonly (number | undefined)[],
): number[] {
  return values.flatMap((value, round) => {
    const beside = reference[round];
    return value === undefined || !beside ? [] : [value / beside];
  });
}

/**
 * The distribution-free 95 % confidence interval of a median, as in the sign test. The number of values below
 * the true median is binomial with p = 1/2, which gives the ranks of the two ends. Fewer than six values have
 * no such interval.
 */
export function medianInterval(values: readonly number[]): Interval | undefined {
  const count = values.length;
  let rank = 0;
  // The probability that exactly `rank` values are below the median. Its logarithm cannot underflow.
  let logProbability = -count * Math.LN2;
  let tail = Math.exp(logProbability);
  while (tail <= TAIL_PROBABILITY) {
    rank++;
    logProbability += Math.log((count - rank + 1) / rank);
    tail += Math.exp(logProbability);
  }
  if (rank === 0) return undefined;

  const sorted = values.toSorted((a, b) => a - b);
  return { lower: sorted[rank - 1]!, upper: sorted[count - rank]! };
}

function isNumber(value: number | undefined): value is number {
  return value !== undefined;
}
