/** Decides what a service needs on each host. These steps are the lines of the plan. */
import { wallMs } from '../../../platform/base/clock.ts';
import type { ProjectContainer } from '../../compose/engine/containers.ts';
import type { PlacedService } from '../../compose/placement.ts';
import { containersPerHost } from '../../compose/project.ts';
import { containersOf, isRunning } from './survey.ts';
import type { SurveyedHost } from './survey.ts';
import type { UpdateSettings } from './update-settings.ts';

/** The clocks of two machines are compared to about this precision. */
export const CLOCK_ERROR_MS = 1_000;

/** An entry of `steps` in the output of `-o json`. It has either `network`, or `service` and `host`. */
export interface Step {
  /** Only `wait` changes nothing. */
  readonly action:
    'create' | 'replace' | 'recreate' | 'start' | 'scale' | 'resume' | 'run' | 'remove' | 'wait';
  readonly network?: string;
  readonly service?: string;
  readonly host?: string;
  readonly reason?: string;
}

export interface ServiceFacts {
  readonly service: PlacedService;
  /** `watched` is a running dependency of a named service, which the deployment does not change. */
  readonly kind: 'replaceable' | 'in-place' | 'job' | 'watched';
  /** Why the service is recreated in place: the words after "it". */
  readonly limit: string | undefined;
  readonly hasHealthCheck: boolean;
  readonly settings: UpdateSettings;
}

export interface ServicePlan extends ServiceFacts {
  readonly steps: readonly Step[];
}

export interface HostFacts extends SurveyedHost {
  readonly outdated: ReadonlyMap<string, string>;
}

type Need = readonly [action: Step['action'], reason?: string];

export const isChange = ({ action }: Step): boolean => action !== 'wait';

export function describeStep({ action, network, service, host, reason }: Step): string {
  const subject = network === undefined ? `${service} on ${host}` : `network ${network}`;
  return `${action === 'wait' ? 'wait for' : action} ${subject}${reason === undefined ? '' : `: ${reason}`}`;
}

/** `isDrained` tells whether the cluster sends a container no connections. */
export function stepsOf(
  facts: ServiceFacts,
  hosts: readonly HostFacts[],
  isDrained: (host: string, container: ProjectContainer) => boolean,
): Step[] {
  const steps = hosts.flatMap((host): Step[] => {
    const { name } = host.link;
    const [action, reason] = needOf(facts, host, hosts, (container) => isDrained(name, container)) ?? [];
    return action === undefined
      ? []
      : [{ action, service: facts.service.name, host: name, ...(reason && { reason }) }];
  });
  return steps.toSorted((a, b) => Number(a.action === 'remove') - Number(b.action === 'remove'));
}

function needOf(
  facts: ServiceFacts,
  host: HostFacts,
  hosts: readonly HostFacts[],
  isDrained: (container: ProjectContainer) => boolean,
): Need | undefined {
  const { service, kind, limit } = facts;
  const own = containersOf(service.name, host);
  const count = containersPerHost(service.definition);
  if (kind === 'watched') return waitingFor(own.filter(isRunning), facts, host);
  if (count === 0 || !service.hosts.includes(host.link.name)) return own.length > 0 ? ['remove'] : undefined;

  const [reason] = own.flatMap(({ id }) => host.outdated.get(id) ?? []);
  if (kind === 'job')
    return jobHosts(service, hosts).includes(host) ? jobNeed(own, count, reason) : undefined;
  if (own.length === 0) return ['create'];
  if (reason !== undefined)
    return kind === 'replaceable'
      ? ['replace', reason]
      : ['recreate', `${reason}; in place, because it ${limit}`];
  if (own.length !== count) return ['scale', `from ${own.length} to ${count}`];

  const stopped = own.find(({ status }) => ['created', 'exited', 'dead'].includes(status));
  if (stopped !== undefined) return ['start', `${stopped.name} is stopped`];
  const drained = own.find(isDrained);
  return drained === undefined ? waitingFor(own, facts, host) : ['resume', `${drained.name} is drained`];
}

function waitingFor(
  containers: readonly ProjectContainer[],
  facts: ServiceFacts,
  host: HostFacts,
): Need | undefined {
  const youngMs = facts.settings.monitorMs - CLOCK_ERROR_MS;
  for (const container of containers) {
    const { name, status, health } = container;
    const state = isRunning(container) ? (health?.status ?? 'healthy') : status;
    if (state !== 'healthy') return ['wait', `${name} is ${state}`];
    if (uptimeMs(container, host) < youngMs) return ['wait', `${name} has just started`];
  }
  return undefined;
}

export function uptimeMs({ startedMs }: ProjectContainer, { link }: SurveyedHost): number {
  return wallMs() + link.clockOffsetMs - startedMs;
}

/** A job that follows the default hosts runs on one of them, and stays on the host on which it has run. */
function jobHosts(service: PlacedService, hosts: readonly HostFacts[]): HostFacts[] {
  const placed = hosts.filter(({ link }) => service.hosts.includes(link.name));
  if (!service.followsDefault) return placed;
  const hasCurrent = (host: HostFacts): boolean =>
    containersOf(service.name, host).some(({ id, status }) => !host.outdated.has(id) && status !== 'created');
  return [placed.find(hasCurrent) ?? placed[0]!];
}

function jobNeed(
  own: readonly ProjectContainer[],
  count: number,
  reason: string | undefined,
): Need | undefined {
  if (reason !== undefined) return ['run', reason];
  if (own.length < count || own.some(({ status }) => status === 'created')) return ['run'];
  const busy = own.find(({ status }) => !['exited', 'dead'].includes(status));
  if (busy !== undefined) return ['wait', `${busy.name} is still running`];
  return own.some(({ exitCode }) => exitCode !== 0) ? ['run', 'it has failed before'] : undefined;
}
