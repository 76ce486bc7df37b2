/**
 * Selects the containers and networks that a request asks for. A filter sees what the view shows. Filters for
 * what a view withholds of a container, such as `volume` and `publish`, are refused.
 */
import type { NetworkDefinition } from '../../overlay/networks/interface.ts';
import { DRIVER, SCOPE, healthOf, statusOf } from './docker-json.ts';
import type { ListedContainer } from './docker-json.ts';
import {
  BadRequest,
  checkValues,
  filtersOf,
  hasLabels,
  lenientPredicateOf,
  matcherOf,
  predicateOf,
} from './filters.ts';
import type { FilterTable, Filters, Predicate } from './filters.ts';

const STATUSES = ['created', 'restarting', 'running', 'removing', 'paused', 'exited', 'dead'];
const HEALTHS = ['starting', 'healthy', 'unhealthy', 'none'];
const PORT_RANGE = /^(\d{1,5})(?:-(\d{1,5}))?(?:\/(tcp|udp|sctp))?$/;

function containerFilters(network: NetworkDefinition): FilterTable<ListedContainer> {
  return {
    label: (values) => (container) => hasLabels(container.labels, values),
    id: (values) => (container) => values.some((value) => container.facts.id.startsWith(value)),
    network: (values) => () => values.some((value) => value === network.name || network.id.startsWith(value)),
    name(values) {
      const matches = matcherOf('name', values);
      return ({ backend }) => matches(backend.container) || matches(`/${backend.container}`);
    },
    status(values) {
      checkValues('status', values, STATUSES);
      return (container) => values.includes(statusOf(container));
    },
    health(values) {
      checkValues('health', values, HEALTHS);
      return (container) => values.includes(healthOf(container));
    },
    expose(values) {
      const ranges = values.map(portRangeOf);
      return ({ facts }) => facts.ports.some((port) => ranges.some((contains) => contains(port)));
    },
  };
}

/** Tests a port such as `80/tcp`. */
function portRangeOf(value: string): Predicate<string> {
  const [, first, last = first, protocol = 'tcp'] = PORT_RANGE.exec(value) ?? [];
  const [low, high] = [Number(first), Number(last)];
  if (first === undefined || low > high || high > 65_535)
    throw new BadRequest(`invalid filter 'expose=${value}': write a port such as 80, 53/udp or 8000-8080`);
  return (port) =>
    port.endsWith(`/${protocol}`) && Number.parseInt(port) >= low && Number.parseInt(port) <= high;
}

/** Reads the query of `GET /containers/json`. As in Docker, the newest container comes first. */
export function containerSelection(
  query: URLSearchParams,
  network: NetworkDefinition,
): <T extends ListedContainer>(containers: readonly T[]) => T[] {
  const passes = predicateOf(filtersOf(query), containerFilters(network));
  // A limit that is no number is ignored.
  const limit = Math.floor(Number(query.get('limit')));

  return (containers) =>
    containers
      .filter(passes)
      .sort((one, other) => other.sinceMs - one.sinceMs)
      .slice(0, limit > 0 ? limit : undefined);
}

/** As in Docker, an ID comes before a name, and a name before the start of an ID. */
export function findContainer<T extends ListedContainer>(
  containers: ReadonlyMap<string, T>,
  key: string,
): T | undefined {
  if (containers.has(key)) return containers.get(key);

  // Replicas on several hosts have the same name.
  const all = [...containers.values()];
  const named = all.filter(({ backend }) => [backend.container, `/${backend.container}`].includes(key));
  if (named.length > 0) return named.find(({ isHealthy }) => isHealthy) ?? named[0];

  const [found, ...others] = all.filter(({ facts }) => facts.id.startsWith(key));
  if (others.length > 0) throw new BadRequest(`several containers match ${key}; use a full ID`);
  return found;
}

/** `isUsed` tells whether the view lists a container. Only the filter `dangling` reads it. */
export function networkPredicate(
  filters: Filters,
  network: NetworkDefinition,
): Predicate<{ isUsed: boolean }> {
  const constant = (passes: boolean) => (): boolean => passes;

  return lenientPredicateOf(filters, {
    driver: (values) => constant(values.includes(DRIVER)),
    scope: (values) => constant(values.includes(SCOPE)),
    label: (values) => constant(hasLabels({}, values)),
    id: (values) => constant(matcherOf('id', values)(network.id)),
    name: (values) => constant(matcherOf('name', values)(network.name)),
    type(values) {
      checkValues('type', values, ['builtin', 'custom']);
      return constant(values.includes('custom'));
    },
    dangling(values) {
      checkValues('dangling', values, ['true', '1', 'false', '0']);
      return ({ isUsed }) => values.some((value) => isUsed === ['false', '0'].includes(value));
    },
  });
}
