/** Waits until a container has proved sound, and otherwise explains what is wrong with it. */
import { setTimeout as sleep } from 'node:timers/promises';
import { monotonicMs } from '../../../platform/base/clock.ts';
import { OverlaydError } from '../../../platform/base/errors.ts';
import { humanDuration, printable } from '../../../platform/cli/output.ts';
import { inspectContainer } from '../../compose/engine/containers.ts';
import type { ProjectContainer } from '../../compose/engine/containers.ts';
import { quotedLines } from '../host-compose.ts';
import { uptimeMs } from '../planning/steps.ts';
import type { ServiceOnHost } from './service-on-host.ts';

const POLL_MS = 200;
/** A service that starts together with others may crash until they are ready. */
const FIRST_START_MS = 60_000;
const JOB_RESTARTS_MAX = 3;

/** A container's progress: it is ready, it has a fault, or the wait goes on for this reason. */
type Verdict = { readonly isReady: true } | { readonly fault: string } | { readonly waits: string };

/** What a container had done before the wait, and is not blamed for. */
interface Baseline {
  readonly restarts: number;
  readonly checkedAt: string | undefined;
  readonly isFirstStart: boolean;
}

/**
 * `before` is the container as it was before its start, or at the start of the wait. `isFirstStart` means
 * that no container of the service was running. Throws OverlaydError.
 */
export async function awaitSound(
  place: ServiceOnHost,
  before: ProjectContainer,
  isFirstStart: boolean,
): Promise<void> {
  const { host, facts, options } = place;
  const startMs = monotonicMs();
  // A start by hand resets Docker's count of restarts.
  let restarts = before.status === 'exited' ? 0 : before.restarts;
  using step = options.progress.follow(`waiting for ${before.name} on ${host.name}`);
  for (;;) {
    const now = await inspectContainer(host.link.docker, before.id);
    const waitedMs = monotonicMs() - startMs;
    if (now === undefined) throw await failure(place, before, 'was removed by another program');

    const isJob = facts.kind === 'job';
    if (isFirstStart && !isJob && waitedMs < FIRST_START_MS) restarts = now.restarts;
    const verdict = isJob
      ? judgeJob(now, restarts)
      : judgeService(place, now, { restarts, checkedAt: before.health?.checkedAt, isFirstStart });
    if ('isReady' in verdict) return;
    if ('fault' in verdict) throw await failure(place, now, verdict.fault);
    if (waitedMs > options.timeoutMs)
      throw await failure(place, now, `is not ready after ${humanDuration(options.timeoutMs / 1000)}`);
    step.report(verdict.waits);
    await sleep(POLL_MS);
  }
}

function judgeJob({ status, exitCode, restarts }: ProjectContainer, formerRestarts: number): Verdict {
  if (status === 'exited' && exitCode === 0) return { isReady: true };
  if (['exited', 'dead', 'created'].includes(status)) return { fault: `has exited with code ${exitCode}` };
  if (restarts - formerRestarts > JOB_RESTARTS_MAX) return { fault: `has failed ${restarts} times` };
  return { waits: 'the job is running' };
}

function judgeService(
  { host, facts, options }: ServiceOnHost,
  now: ProjectContainer,
  before: Baseline,
): Verdict {
  const { name, status, exitCode, health } = now;
  if (status === 'exited' && exitCode === 0 && before.isFirstStart && !facts.hasHealthCheck) {
    options.progress.say(
      `warning: ${name} on ${host.name} has ended, and each deployment starts it again. If it is a job, give it "deploy: { mode: replicated-job }".`,
    );
    return { isReady: true };
  }
  if (status === 'paused') return { fault: 'is paused' };
  if (status !== 'running' && status !== 'restarting') return { fault: `has exited with code ${exitCode}` };
  if (now.restarts > before.restarts) return { fault: 'has exited, and Docker restarts it' };

  const isSound =
    status === 'running' &&
    (health?.status ?? 'healthy') === 'healthy' &&
    uptimeMs(now, host) >= facts.settings.monitorMs;
  if (isSound) return { isReady: true };
  if (status === 'restarting') return { waits: `it has exited with code ${exitCode}, and restarts` };
  // A container that was unhealthy before gets one more check, because its dependencies may have changed.
  if (health?.status === 'unhealthy' && health.checkedAt !== before.checkedAt)
    return { fault: 'is unhealthy' };
  if (health !== undefined && health.status !== 'healthy') return { waits: `it is ${health.status}` };
  const cause = health === undefined ? 'it has no health check, so ' : '';
  return { waits: `${cause}it must first run for ${humanDuration(facts.settings.monitorMs / 1000)}` };
}

async function failure(
  { host, facts }: ServiceOnHost,
  container: ProjectContainer,
  fault: string,
): Promise<OverlaydError> {
  const { name, number, health } = container;
  const flags = ['--no-log-prefix', '--tail', '20', '--index', `${number}`];
  const { isOk, lines } = await host.compose.run(['logs', ...flags, '--', facts.service.name]);
  const log = lines.filter((line) => !/^time=\S+ level=warning /.test(line));
  const check = health?.status === 'healthy' ? '' : (health?.output.trim() ?? '');
  const parts = [
    printable(`container ${name} of service "${facts.service.name}" on host ${host.name} ${fault}`),
    ...(check === '' ? [] : [`  Its last health check printed:${quotedLines(check.split('\n'))}`]),
    ...(isOk ? [log.length === 0 ? '  Its log is empty.' : `  Its log ends with:${quotedLines(log)}`] : []),
  ];
  return new OverlaydError('OVL_DEPLOY_FAILED', parts.join('\n'));
}
