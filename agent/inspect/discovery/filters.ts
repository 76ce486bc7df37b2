/**
 * Reads the parameter `filters` of Docker's API, and compares values as Docker does. An object must pass all
 * filters. It passes a filter if one of the values matches, except that it needs all values of `label`.
 *
 * The list of containers refuses a filter that it cannot apply. Events and networks ignore such a filter.
 */
import { setFlagsFromString } from 'node:v8';
import { z } from 'zod';

/** A request that gets the status 400, with this message. */
export class BadRequest extends Error {}

/** The values of each filter that has any. */
export type Filters = ReadonlyMap<string, readonly string[]>;
export type Predicate<T> = (object: T) => boolean;
/** For each name of a filter, a function that turns its values into a test. It may throw BadRequest. */
export type FilterTable<T> = Readonly<Record<string, (values: readonly string[]) => Predicate<T>>>;

const VALUES_MAX = 64;
/** The limit for the regular expressions of one filter together, which are matched with every container. */
const PATTERNS_MAX_LENGTH = 512;
const LITERAL = /^[\w/-]*$/;
/** JavaScript accepts these parts of Go's syntax, but gives them another meaning. */
const ONLY_IN_GO = /\[:|\\[ApPQz]/;

/** Docker accepts the values of a filter as a list, and as the keys of an object. */
const valuesSchema = z.union([z.array(z.string()), z.record(z.string(), z.boolean()).transform(Object.keys)]);
const filtersSchema = z.record(z.string(), valuesSchema.nullable()).nullable();

export function filtersOf(query: URLSearchParams): Filters {
  let parsed: z.infer<typeof filtersSchema>;
  try {
    parsed = filtersSchema.parse(JSON.parse(query.get('filters') || '{}'));
  } catch {
    throw new BadRequest('invalid filter: "filters" must be JSON such as {"label":["KEY=VALUE"]}');
  }

  const filters = new Map<string, readonly string[]>();
  for (const [name, values] of Object.entries(parsed ?? {})) {
    if (values === null || values.length === 0) continue;
    if (values.length > VALUES_MAX)
      throw new BadRequest(`invalid filter '${name}': it has more than ${VALUES_MAX} values`);
    filters.set(name, values);
  }
  return filters;
}

/** Refuses a filter that the table lacks, because ignoring it would select too much. */
export function predicateOf<T>(filters: Filters, table: FilterTable<T>): Predicate<T> {
  const predicates = Array.from(filters, ([name, values]) => {
    if (Object.hasOwn(table, name)) return table[name]!(values);
    const known = Object.keys(table).sort().join(', ');
    throw new BadRequest(`invalid filter '${name}': this Docker API of overlayd has only ${known}`);
  });
  return (object) => predicates.every((passes) => passes(object));
}

/** Like `filtersOf`, but a malformed parameter counts as no filter. */
export function lenientFiltersOf(query: URLSearchParams): Filters {
  return unlessBad(() => filtersOf(query)) ?? new Map();
}

/** Like `predicateOf`, but applies only the filters that are known and valid. */
export function lenientPredicateOf<T>(filters: Filters, table: FilterTable<T>): Predicate<T> {
  const predicates = [...filters].flatMap(
    (filter) => unlessBad(() => predicateOf(new Map([filter]), table)) ?? [],
  );
  return (object) => predicates.every((passes) => passes(object));
}

function unlessBad<T>(read: () => T): T | undefined {
  try {
    return read();
  } catch (error) {
    if (error instanceof BadRequest) return undefined;
    throw error;
  }
}

export function checkValues(name: string, values: readonly string[], valid: readonly string[]): void {
  const invalid = values.find((value) => !valid.includes(value));
  if (invalid !== undefined)
    throw new BadRequest(`invalid filter '${name}=${invalid}': the values are ${valid.join(', ')}`);
}

/** Each wanted label is `KEY` or `KEY=VALUE`. */
export function hasLabels(labels: Readonly<Record<string, string>>, wanted: readonly string[]): boolean {
  return wanted.every((label) => {
    const [key = ''] = label.split('=', 1);
    return Object.hasOwn(labels, key) && (label === key || label === `${key}=${labels[key]}`);
  });
}

/** Tests whether one of the regular expressions matches any part of a text. */
export function matcherOf(name: string, patterns: readonly string[]): Predicate<string> {
  const literals = patterns.filter((pattern) => LITERAL.test(pattern));
  const others = patterns.filter((pattern) => !LITERAL.test(pattern));
  if (others.join('').length > PATTERNS_MAX_LENGTH)
    throw new BadRequest(`invalid filter '${name}': its patterns exceed ${PATTERNS_MAX_LENGTH} characters`);

  const expressions = others.map((pattern) => {
    const expression = ONLY_IN_GO.test(pattern) ? undefined : linearExpression(pattern);
    if (expression !== undefined) return expression;
    throw new BadRequest(`invalid filter '${name}=${pattern}': use a simpler regular expression`);
  });
  return (text) =>
    literals.some((each) => text.includes(each)) || expressions.some((each) => each.test(text));
}

/**
 * With backtracking, a client's pattern such as `(.*)*x` would stall the daemon. The flag `l` selects V8's
 * engine that needs linear time, as Go's does. That engine refuses back references and large counts.
 */
function linearExpression(pattern: string): RegExp | undefined {
  setFlagsFromString('--enable-experimental-regexp-engine');
  try {
    // oxlint-disable-next-line no-invalid-regexp
    return new RegExp(pattern, 'l');
  } catch {
    return undefined;
  }
}
