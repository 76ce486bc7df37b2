/** The state that the hosts of one service share while it is rolled out. */
import { setTimeout as sleep } from 'node:timers/promises';
import { OverlaydError } from '../../../platform/base/errors.ts';
import type { ProjectContainer } from '../../compose/engine/containers.ts';
import type { ServicePlan, Step } from '../planning/steps.ts';
import { isRunning } from '../planning/survey.ts';
import type { TargetHost } from '../planning/target-host.ts';
import { settled } from '../settle.ts';
import { ServiceOnHost } from './service-on-host.ts';
import type { RolloutOptions } from './service-on-host.ts';
import { awaitSound } from './watch.ts';

export class ServiceRun {
  readonly facts: ServicePlan;
  /** The service on each host of the project. */
  readonly places: readonly ServiceOnHost[];
  /** Those with a step, apart from a removal. */
  readonly staying: readonly ServiceOnHost[];
  readonly leaving: readonly ServiceOnHost[];
  /** A container of the service was running. */
  readonly isLive: boolean;
  readonly #started = Promise.withResolvers<void>();
  readonly #stopped: AbortSignal;
  #hasPaused = false;

  /** `stopped` aborts when another service has failed. */
  constructor(
    plan: ServicePlan,
    hosts: readonly TargetHost[],
    options: RolloutOptions,
    stopped: AbortSignal,
  ) {
    this.facts = plan;
    this.places = hosts.map((host) => new ServiceOnHost(plan, host, options));
    this.staying = this.places.filter((place) => (this.actionOn(place) ?? 'remove') !== 'remove');
    this.leaving = this.places.filter((place) => this.actionOn(place) === 'remove');
    this.isLive = this.places.some(({ planned }) => planned.some(isRunning));
    this.#stopped = stopped;
  }

  /** Resolves when a service that was not live has started on all its hosts. It may never do so. */
  get started(): Promise<void> {
    return this.#started.promise;
  }

  actionOn({ host }: ServiceOnHost): Step['action'] | undefined {
    return this.facts.steps.find((step) => step.host === host.name)?.action;
  }

  /** Call it before each group of changes. Throws if the deployment has stopped. */
  async pause(): Promise<void> {
    if (this.#hasPaused) await sleep(this.facts.settings.delayMs);
    this.#hasPaused = true;
    this.#stopped.throwIfAborted();
  }

  /** Starts the stopped containers of these hosts, and returns when all their containers serve. */
  async startTogether(places: readonly ServiceOnHost[]): Promise<void> {
    const start = async (place: ServiceOnHost): Promise<ProjectContainer[]> => {
      const containers = await place.containers();
      const stopped = containers.filter(({ status }) => ['created', 'exited'].includes(status));
      place.say('starting', stopped);
      if (stopped.length > 0) await place.start();
      return containers;
    };
    const before = await settled(places.map(start));
    if (!this.isLive) this.#started.resolve();

    await settled(
      places.map(async (place, index) => {
        await settled(before[index]!.map((container) => awaitSound(place, container, !this.isLive)));
        await place.release(before[index]!);
      }),
    );
  }
}

export function isServing(container: ProjectContainer): boolean {
  return isRunning(container) && (container.health?.status ?? 'healthy') === 'healthy';
}

/** Puts a sentence before the hint of an error. */
export function failedWith(error: unknown, sentence: string | undefined): unknown {
  if (!(error instanceof OverlaydError) || sentence === undefined) return error;
  return error.reworded({ hint: [sentence, error.hint].join(' ').trim() });
}
