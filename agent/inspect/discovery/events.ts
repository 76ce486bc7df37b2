/**
 * Turns the changes of a view into Docker's events, and selects those that a client asks for.
 *
 * A proxy reads all containers again after each event, and some proxies ignore health. So a change is one
 * event, `start` or `die`, also if only the health has changed. Docker's other events for that change go only
 * to a client that names them in the filter `event`.
 */
import { SCOPE, attributesOf, healthOf, statusOf } from './docker-json.ts';
import type { ListedContainer } from './docker-json.ts';
import { hasLabels, lenientFiltersOf, lenientPredicateOf } from './filters.ts';
import type { FilterTable, Filters, Predicate } from './filters.ts';

export interface Change {
  readonly container: ListedContainer;
  /** The actions of its events, in their order. */
  readonly actions: readonly string[];
  /** The wall-clock time. */
  readonly atMs: number;
}

export interface Subscription {
  /** The actions of the change that the client gets. */
  actionsOf(change: Change): string[];
  /** The wall-clock times of the parameters `since` and `until`. */
  readonly sinceMs: number | undefined;
  readonly untilMs: number | undefined;
}

type Containers = ReadonlyMap<string, ListedContainer>;

const DEFAULT_ACTIONS = ['start', 'die'];
const ACTIONS = [
  ...DEFAULT_ACTIONS,
  'create',
  'stop',
  'destroy',
  'pause',
  'unpause',
  'rename',
  'health_status',
];

export function changesBetween(before: Containers, after: Containers, atMs: number): Change[] {
  const changes: Change[] = [];
  for (const [id, container] of before)
    if (!after.has(id)) changes.push({ container, actions: ['die', 'stop', 'destroy'], atMs });

  for (const [id, container] of after) {
    const old = before.get(id);
    if (old === container) continue;

    const actions = old === undefined ? ['create', 'start'] : actionsBetween(old, container);
    if (actions.length > 0) changes.push({ container, actions, atMs });
  }
  return changes;
}

function actionsBetween(old: ListedContainer, current: ListedContainer): string[] {
  const isRenamed = old.backend.container !== current.backend.container;
  const hasMoved = old.backend.addresses.join() !== current.backend.addresses.join();
  const actions: string[] = [];

  if (isRenamed) actions.push('rename');
  if (statusOf(old) !== statusOf(current)) actions.push(statusOf(current) === 'paused' ? 'pause' : 'unpause');
  if (healthOf(old) !== healthOf(current)) actions.push(`health_status: ${healthOf(current)}`);
  if (old.isHealthy && !current.isHealthy) actions.push('die');
  else if (old.isHealthy !== current.isHealthy || isRenamed || hasMoved) actions.push('start');
  return actions;
}

/** Docker compares the filter for any type of object with the start of each event's ID and name. */
function startsIdOrName(values: readonly string[]): Predicate<ListedContainer> {
  return ({ facts, backend }) =>
    values.some((value) => facts.id.startsWith(value) || backend.container.startsWith(value));
}

const OBJECT_TYPES = [
  'container',
  'config',
  'daemon',
  'network',
  'node',
  'plugin',
  'secret',
  'service',
  'volume',
];

const FILTERS: FilterTable<ListedContainer> = {
  ...Object.fromEntries(OBJECT_TYPES.map((type) => [type, startsIdOrName])),
  type: (values) => () => values.includes('container'),
  scope: (values) => () => values.includes(SCOPE),
  label: (values) => (container) => hasLabels(attributesOf(container), values),
  image: (values) => (container) =>
    [container.facts.image, repositoryOf(container.facts.image)].some((name) => values.includes(name)),
};

/** The short name of an image, without its tag and digest. */
function repositoryOf(image: string): string {
  return image.replace(/^docker\.io\/(library\/)?/, '').replace(/(:[\w.-]{1,128})?(@[\w:]{1,160})?$/, '');
}

/** Reads the query of `GET /events`. */
export function subscriptionOf(query: URLSearchParams): Subscription {
  const filters = lenientFiltersOf(query);
  const passes = lenientPredicateOf(filters, FILTERS);
  const wanted = wantedActions(filters);
  const isWanted = (action: string): boolean => wanted.includes(action) || wanted.includes(kindOf(action));

  const [sinceMs, untilMs] = [timeOf(query, 'since'), timeOf(query, 'until')];
  return {
    sinceMs,
    untilMs,
    actionsOf: ({ container, actions, atMs }) =>
      atMs >= (sinceMs ?? 0) && atMs <= (untilMs ?? Infinity) && passes(container)
        ? actions.filter(isWanted)
        : [],
  };
}

/** The action without its detail, which follows a colon. */
function kindOf(action: string): string {
  return action.split(':', 1)[0]!;
}

/** Ignores a filter that no event can pass, because silence would claim that nothing has happened. */
function wantedActions(filters: Filters): readonly string[] {
  const wanted = filters.get('event') ?? DEFAULT_ACTIONS;
  return wanted.some((action) => ACTIONS.includes(kindOf(action))) ? wanted : DEFAULT_ACTIONS;
}

/** Ignores a time that is not written as the seconds since 1970. */
function timeOf(query: URLSearchParams, name: string): number | undefined {
  const text = query.get(name) ?? '';
  return /^-?\d+(\.\d+)?$/.test(text) ? Number(text) * 1_000 : undefined;
}
