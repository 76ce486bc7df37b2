/**
 * Drops a flow if the same ends have got another verdict on that port since. A denial therefore leaves the
 * map once it is fixed, even if present-rules.ts cannot judge it.
 *
 * Replicas can have different rules, so a running container is the same end only as itself. A container that
 * has ended, such as one run of a job, is also succeeded by any container of its workload. A rule may allow
 * only some addresses of a class, so a class is the same end only with the same address.
 */
import type { Flow, FlowEnd, PolicyListing } from '../flows/schemas.ts';

/** Returns a test of whether a container is known to have ended. */
export function endedTest({ rows, missing }: PolicyListing): (end: FlowEnd) => boolean {
  const running = new Set(rows.map(nameKey));
  const listed = new Set<string | undefined>(rows.map(({ host }) => host));
  // A container may still run on a host that has not answered.
  return (end) => !running.has(nameKey(end)) && (missing.length === 0 || listed.has(end.host));
}

export function withoutOutdated(flows: readonly Flow[], policies: PolicyListing): Flow[] {
  const hasEnded = endedTest(policies);
  /** The keys of the ends that can succeed this end. */
  const successorKeys = (end: FlowEnd): string[] =>
    keysOf(end).slice(0, end.kind === 'container' && hasEnded(end) ? 2 : 1);

  const latest = new Map<string, Partial<Record<Flow['verdict'], Flow>>>();
  const contested = withMixedVerdicts(withMixedVerdicts(flows, 'from'), 'to');
  for (const flow of contested)
    for (const path of pathsOf(flow, keysOf)) {
      const byVerdict = latest.getOrInsertComputed(path, (): Partial<Record<Flow['verdict'], Flow>> => ({}));
      const known = byVerdict[flow.verdict];
      if (known === undefined || isNewer(flow, known)) byVerdict[flow.verdict] = flow;
    }
  const isOutdated = (flow: Flow): boolean =>
    pathsOf(flow, successorKeys)
      .flatMap((path) => Object.values(latest.get(path) ?? {}))
      .some((other) => other.verdict !== flow.verdict && isNewer(other, flow));
  const outdated = new Set(contested.filter(isOutdated));
  return flows.filter((flow) => !outdated.has(flow));
}

/**
 * The flows whose end has a name or workload with several verdicts. This cheap test spares most flows the
 * exact one.
 */
function withMixedVerdicts(flows: readonly Flow[], side: 'from' | 'to'): Flow[] {
  const namesOf = ({ name, service, workload = service }: FlowEnd): string[] => [name, workload];
  const verdicts = new Map<string, Set<string>>();
  for (const flow of flows)
    for (const name of namesOf(flow[side]))
      verdicts.getOrInsertComputed(name, () => new Set<string>()).add(flow.verdict);
  return flows.filter((flow) => namesOf(flow[side]).some((name) => verdicts.get(name)?.size !== 1));
}

/** The verdicts of one batch have the same time. */
const isNewer = (a: Flow, b: Flow): boolean => (a.last === b.last ? a.first > b.first : a.last > b.last);

function pathsOf({ from, to, protocol, port }: Flow, keys: (end: FlowEnd) => string[]): string[] {
  const receivers = keys(to);
  return keys(from).flatMap((sender) =>
    receivers.map((receiver) => `${sender}\n${receiver}\n${protocol} ${port}`),
  );
}

const nameKey = ({ network, host, name }: Pick<FlowEnd, 'network' | 'host' | 'name'>): string =>
  `${network} ${host} ${name}`;

/**
 * The keys by which an end is recognised. The first is that of the container itself, or of the latest address
 * of a class.
 */
function keysOf(end: FlowEnd): string[] {
  const { kind, network, service, workload = service, addresses } = end;
  if (kind !== 'container') return addresses.map((address) => `${kind} ${network} ${address}`);
  return [nameKey(end), JSON.stringify([network, workload, projectOf(end)])];
}

/**
 * Without a logged project, this takes it from a name that Compose has generated: `PROJECT-SERVICE-1` or
 * `PROJECT-SERVICE-run-ID`. A Compose container with another name counts as a project of its own.
 */
function projectOf({ project, runtime, name, service, workload = service }: FlowEnd): string | undefined {
  if (project !== undefined || (runtime !== undefined && runtime !== 'compose')) return project;
  const stem = name.replace(/[-_](run[-_][\da-f]+|\d+)$/, '');
  return stem.endsWith(workload) ? stem.slice(0, -workload.length - 1) : name;
}
