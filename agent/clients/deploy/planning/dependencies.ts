/** Applies `depends_on` across hosts, as far as the plan is concerned. */
import { OverlaydError } from '../../../platform/base/errors.ts';
import { printable } from '../../../platform/cli/output.ts';
import { restartCondition } from '../../compose/swarm/settings.ts';
import { containerReferences } from '../../compose/project.ts';
import type { Project } from '../../compose/project.ts';
import { CLOCK_ERROR_MS } from './steps.ts';
import type { ServiceFacts, Step } from './steps.ts';
import { containersOf } from './survey.ts';
import type { TargetHost } from './target-host.ts';

const RENEWING: readonly Step['action'][] = ['create', 'replace', 'recreate', 'run'];

/** Refuses what a deployment would wait for in vain. Throws OverlaydError. */
export function checkConditions(project: Project, all: readonly ServiceFacts[]): void {
  for (const { service, kind } of all) {
    const { name, definition } = service;
    const restart = restartCondition(project, definition) ?? definition.restart ?? 'no';
    if (kind === 'job' && ['always', 'unless-stopped', 'any'].includes(restart)) {
      throw refusal(
        `service "${name}" must run to its end, but its restart policy "${restart}" would repeat it`,
        'Give it "restart: on-failure", or no restart policy.',
      );
    }

    for (const [key, { condition }] of definition.depends_on) {
      const target = all.find((each) => each.service.name === key);
      if (condition !== 'service_healthy' || target?.hasHealthCheck !== false) continue;
      throw refusal(
        `service "${name}" waits until "${key}" is healthy, but "${key}" has no health check`,
        `Give "${key}" a healthcheck, or use the condition service_started.`,
      );
    }
  }
}

function refusal(message: string, hint: string): OverlaydError {
  return new OverlaydError('OVL_DEPLOY_DEPENDENCY', printable(message), { hint: printable(hint) });
}

/**
 * Marks the containers that `restart: true` ties to a dependency with new containers. `earlier` are the steps
 * of the dependencies. The times of the containers reveal what an interrupted deployment has left undone.
 */
export function markRestarts(
  { service, kind }: ServiceFacts,
  earlier: readonly Step[],
  hosts: readonly TargetHost[],
): void {
  if (kind === 'job' || kind === 'watched') return;
  const shared = containerReferences(service.definition).map(({ target }) => target);
  for (const [key, { restart }] of service.definition.depends_on) {
    if (restart !== true && !shared.includes(key)) continue;
    const isRenewed = earlier.some((step) => step.service === key && RENEWING.includes(step.action));
    const times = hosts.flatMap((host) =>
      containersOf(key, host).map(({ createdMs }) => createdMs - host.link.clockOffsetMs),
    );
    const renewedMs = isRenewed ? Infinity : Math.max(...times) - CLOCK_ERROR_MS;

    for (const host of hosts.filter(({ services }) => services.includes(service))) {
      for (const { id, startedMs } of containersOf(service.name, host)) {
        const isOlder = startedMs > 0 && startedMs - host.link.clockOffsetMs < renewedMs;
        if (isOlder) host.outdated.getOrInsert(id, `it restarts with "${key}"`);
      }
    }
  }
}
