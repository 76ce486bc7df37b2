/**
 * Decides on which hosts each service runs. Every host must reach the same result from the same files, so
 * nothing is chosen, and the state of a host does not matter.
 *
 * The candidates of a service are the first of these that applies:
 *
 *   1. the service's own `x-hosts`
 *   2. all hosts, for `mode: global` or a constraint `node.hostname == HOST`
 *   3. the `x-hosts` at the top of its included file, or else of the project
 *   4. all hosts, if the constraints then leave exactly one
 *
 * As in Swarm, a host must then meet all constraints.
 */
import { listed, listedHosts, naturalOrder } from '../../platform/base/findings/limits.ts';
import { readConstraints, requiredHosts } from './constraints.ts';
import type { Constraint } from './constraints.ts';
import { knownHost, placementError } from './known-hosts.ts';
import { HOSTS_KEY, SIMILAR_KEY } from './project.ts';
import type { ComposeService, Project } from './project.ts';

export interface PlacedService {
  readonly name: string;
  readonly definition: ComposeService;
  /** At least one host, in natural order. */
  readonly hosts: readonly string[];
  /** The service has `mode: global`, so hosts that join later may run it too. */
  readonly isGlobal: boolean;
  /** The hosts come from a top-level `x-hosts`, and not from the service itself. */
  readonly followsDefault: boolean;
}

/** `known` are the names of all hosts, also of those that are down. Throws OverlaydError. */
export function placeServices(project: Project, known: readonly string[]): PlacedService[] {
  refuseJobs(project);
  if (project.services.size === 0)
    throw placementError('the project has no services', 'Name the file that has them with -f.');

  const defaults = listedIn(project, 'the top of the file', known);
  const constraints = readConstraints(project, known);
  return Array.from(project.services, ([name, definition]) => {
    const isGlobal = ['global', 'global-job'].includes(definition.deploy.mode ?? '');
    const service = { name, definition, isGlobal };
    const defaultHosts = (): string[] | undefined => defaultsOf(name, project, defaults, known);
    return { ...service, ...hostsOf(service, constraints.get(name)!, defaultHosts, known) };
  });
}

/** The hosts on which the files put a service, as they are written. The cluster need not be known. */
export function writtenHostNames(project: Project): string[] {
  const tops = [...(project.includedTops?.values() ?? [])].flat().map((top) => top?.keys);
  const owners = [project, ...project.services.values(), ...tops];
  return [...owners.flatMap((owner) => namesIn(owner?.[HOSTS_KEY])), ...requiredHosts(project)];
}

/** `up` registers a scheduled job with each engine, and an engine keeps a job that has moved away. */
function refuseJobs({ jobs }: Project): void {
  if (jobs.size === 0) return;
  throw placementError(
    `the project has "jobs", which overlayd cannot place: ${listed([...jobs.keys()])}`,
    "Move them to a project of their own on one host, and declare this project's network as external there.",
  );
}

/** The top-level hosts that apply to a service. `outermost` are those of the main project. */
function defaultsOf(
  name: string,
  { includedTops }: Project,
  outermost: string[] | undefined,
  known: readonly string[],
): string[] | undefined {
  const tops = includedTops?.get(name) ?? [undefined];
  const lists = tops.map((top) => (top ? listedIn(top.keys, `the top of ${top.file}`, known) : outermost));
  const different = new Set(
    lists.flatMap((hosts) => (hosts === undefined ? [] : listedHosts(hosts, Infinity))),
  );
  if (different.size <= 1) return lists.find((hosts) => hosts !== undefined);
  throw placementError(
    `service "${name}" is included several times, with different default hosts: ${[...different].join(' or ')}`,
    'Give the service its own x-hosts.',
  );
}

function hostsOf(
  { name, definition, isGlobal }: Omit<PlacedService, 'hosts' | 'followsDefault'>,
  constraints: readonly Constraint[],
  defaultHosts: () => readonly string[] | undefined,
  known: readonly string[],
): Pick<PlacedService, 'hosts' | 'followsDefault'> {
  const subject = `service "${name}"`;
  if (HOSTS_KEY in definition.deploy)
    throw placementError(`${subject} has x-hosts under "deploy"`, 'Move the key up, next to "image".');

  const own = listedIn(definition, subject, known);
  const texts = definition.deploy.placement?.constraints ?? [];
  const ignoresDefaults = isGlobal || constraints.some(({ isExcluded }) => !isExcluded);
  const candidates = own ?? (ignoresDefaults ? known : defaultHosts());
  const hosts = (candidates ?? known).filter((candidate) =>
    constraints.every(({ host, isExcluded }) => (candidate === host) !== isExcluded),
  );

  if (hosts.length === 0) {
    throw placementError(
      `${subject} has no host, because none of ${listedHosts(candidates ?? known)} meets all its constraints: ${texts.join(', ')}`,
      'Remove a constraint. To run the service on several hosts, list them in its x-hosts instead.',
    );
  }
  if (candidates === undefined && (constraints.length === 0 || hosts.length > 1)) {
    throw placementError(
      `${subject} has no host, and overlayd does not choose one`,
      `Add "x-hosts: [${hosts[0]}]" to the service, or to the top of the file for all services. It can run on ${listedHosts(hosts)}.`,
    );
  }
  return { hosts: hosts.sort(naturalOrder), followsDefault: own === undefined && !ignoresDefaults };
}

/** The hosts in the `x-hosts` of a service or project. Undefined if it lacks that key. */
function listedIn(
  owner: Readonly<Record<string, unknown>>,
  subject: string,
  known: readonly string[],
): string[] | undefined {
  const value = owner[HOSTS_KEY];
  // Next to the right key, a similar one may only hold an anchor.
  const similar = Object.keys(owner).find((key) => key !== HOSTS_KEY && SIMILAR_KEY.test(key));
  if (value === undefined && similar === undefined) return undefined;
  if (value === undefined)
    throw placementError(`${subject} has the key "${similar}" instead of x-hosts`, 'Rename it to x-hosts.');

  const names = namesIn(value);
  if (names.length === 0 || ![value].flat().every(isName)) {
    throw placementError(
      `x-hosts of ${subject} must list at least one host, but is ${JSON.stringify(value)}`,
      `Write it as "x-hosts: [${known[0]}]". If it uses a variable, set that variable.`,
    );
  }
  return [...new Set(names.map((name) => knownHost(name, subject, known)))];
}

/** A variable can only give a text, so a text may list several hosts. */
function namesIn(value: unknown): string[] {
  const items: unknown[] = [value].flat();
  return items.filter(isName).flatMap((item) => String(item).match(/[^\s,]+/g) ?? []);
}

function isName(item: unknown): item is string | number {
  return typeof item === 'string' || typeof item === 'number';
}
