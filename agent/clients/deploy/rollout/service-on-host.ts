/**
 * The operations on the containers of one service on one host. Each throws OverlaydError.
 *
 * Compose creates and starts the containers. It cannot stop a chosen one, so Docker's API does that.
 */
import {
  DRAIN_TIMEOUT_MS,
  drainContainers,
  drainWarnings,
  resumeContainers,
} from '../../../commands/draining/client.ts';
import { servicesApi } from '../../../overlay/services/api.ts';
import { dockerName } from '../../compose/engine-networks.ts';
import { unlessMissing } from '../../compose/engine/containers.ts';
import type { ProjectContainer } from '../../compose/engine/containers.ts';
import { overlaydNetworks } from '../../compose/network-checks.ts';
import { dryRun, selecting, wantedNetworks } from '../planning/outdated.ts';
import type { HostView } from '../planning/outdated.ts';
import { withDependencies } from '../planning/selection.ts';
import type { ServiceFacts } from '../planning/steps.ts';
import { containersOf, isRunning, serviceContainers } from '../planning/survey.ts';
import type { TargetHost } from '../planning/target-host.ts';
import type { Progress } from '../progress.ts';

/** Docker answers a request to stop only after the container's grace period. */
const STOP_MAX_MS = 24 * 3_600_000;

/** A step that has been announced needs no further word within this time. */
const USUAL_MS = 10_000;

export interface RolloutOptions {
  readonly progress: Progress;
  /** The longest wait for one container. */
  readonly timeoutMs: number;
}

export class ServiceOnHost {
  readonly facts: ServiceFacts;
  readonly host: TargetHost;
  readonly options: RolloutOptions;

  constructor(facts: ServiceFacts, host: TargetHost, options: RolloutOptions) {
    this.facts = facts;
    this.host = host;
    this.options = options;
  }

  get #name(): string {
    return this.facts.service.name;
  }

  /** The containers as they were when the plan was made. */
  get planned(): ProjectContainer[] {
    return containersOf(this.#name, this.host);
  }

  async containers(): Promise<ProjectContainer[]> {
    return containersOf(this.#name, await this.#view());
  }

  isOutdated({ id }: ProjectContainer): boolean {
    return this.host.outdated.has(id);
  }

  say(verb: string, containers: readonly ProjectContainer[]): void {
    const names = containers.map(({ name }) => name).join(', ');
    if (names !== '') this.options.progress.say(`${verb} ${names} on ${this.host.name}`);
  }

  /** Gives the service `count` containers, and starts none. Its present containers stay as they are. */
  scaleTo(count: number): Promise<void> {
    return this.#up('create', async (view) => [
      '--no-start',
      '--no-recreate',
      ...selecting(view, this.#name, true, count),
    ]);
  }

  /**
   * Replaces all containers by `count` stopped ones, which get their anonymous volumes. The dependencies take
   * part so that Compose 2 computes the same hash as a plain `up`, unless Compose would recreate them too.
   */
  recreate(count: number): Promise<void> {
    return this.#up('recreate', async (view) => {
      const dependencies = withDependencies(view.enabled, [this.#name]).slice(0, -1);
      const others = dependencies.flatMap(({ name }) => containersOf(name, view));
      const isKept = others.length > 0 ? await dryRun(view, selecting(view, this.#name, true)) : undefined;
      const areKept = isKept === undefined || others.every(isKept);
      return ['--no-start', '--force-recreate', ...selecting(view, this.#name, areKept, count)];
    });
  }

  /** Starts the containers that are stopped. Compose waits for no dependency. */
  start(): Promise<void> {
    return this.#up('start', async (view) => [
      '--detach',
      '--no-recreate',
      ...selecting(view, this.#name, false),
    ]);
  }

  /** Keeps connections away from containers that have not started yet, until `release`. */
  async holdBack(containers: readonly ProjectContainer[]): Promise<void> {
    await this.host.link.daemon.ask(servicesApi.drain, {
      body: { containers: containers.map(({ id }) => id) },
    });
  }

  /** Returns when all hosts send connections to these containers. */
  async release(containers: readonly ProjectContainer[]): Promise<void> {
    const ids = this.#attached(containers).map(({ id }) => id);
    if (ids.length > 0) await resumeContainers(this.host.link.daemon, ids);
  }

  /** Returns when the containers can stop without a failed request. Another container must be serving. */
  async drain(containers: readonly ProjectContainer[]): Promise<void> {
    const attached = this.#attached(containers.filter(isRunning));
    if (attached.length === 0) return;
    this.say('draining', attached);

    // A network that the service leaves has no other backend.
    const wanted = wantedNetworks(this.facts.service, this.host.deployment);
    const staysOnAll = attached.every(({ networks }) => networks.every((name) => wanted.includes(name)));
    using step = this.options.progress.follow(`draining ${this.#name} on ${this.host.name}`);
    const result = await drainContainers(
      this.host.link.daemon,
      attached.map(({ id }) => id),
      {
        timeoutMs: Math.max(DRAIN_TIMEOUT_MS, this.facts.settings.graceMs),
        keepsServing: (name) => staysOnAll && name === this.#name.toLowerCase(),
        onProgress: step.report,
      },
    );
    for (const warning of drainWarnings(result)) this.options.progress.say(`warning: ${warning}`);
  }

  async stop(containers: readonly ProjectContainer[]): Promise<void> {
    for (const container of containers.filter(isRunning)) await this.#runStopHooks(container);
    await stopContainers(this.host, containers, this.options.progress);
  }

  async remove(containers: readonly ProjectContainer[]): Promise<void> {
    for (const container of containers.filter(isRunning)) await this.#runStopHooks(container);
    await removeContainers(this.host, containers, this.options.progress);
  }

  /** A hook that fails is only reported, because an old container must not stay beside a new one. */
  async #runStopHooks({ name, number }: ProjectContainer): Promise<void> {
    for (const hook of this.facts.service.definition.pre_stop ?? []) {
      const flags = [
        ...(hook.user === undefined ? [] : ['--user', hook.user]),
        ...(hook.working_dir === undefined ? [] : ['--workdir', hook.working_dir]),
        ...(hook.privileged ? ['--privileged'] : []),
        ...[...hook.environment].flatMap(([key, value]) => [
          '--env',
          value === null ? key : `${key}=${value}`,
        ]),
      ];
      const words = ['exec', '-T', '--index', `${number}`, ...flags, '--', this.#name, ...hook.command];
      using step = this.options.progress.follow(`running pre_stop in ${name} on ${this.host.name}`);
      const { isOk, lines } = await this.host.compose.run(words, step.report);
      if (!isOk)
        this.options.progress.say(
          `warning: pre_stop has failed in ${name} on ${this.host.name}: ${lines.at(-1) ?? ''}`,
        );
    }
  }

  #attached(containers: readonly ProjectContainer[]): ProjectContainer[] {
    const names = overlaydNetworks(this.host.deployment).map(dockerName);
    return containers.filter(({ networks }) => networks.some((name) => names.includes(name)));
  }

  async #view(): Promise<HostView> {
    const { link, deployment } = this.host;
    return { ...this.host, containers: await serviceContainers(link, deployment.projectName) };
  }

  /** The numbers of containers in the arguments are valid only while no other command of Compose runs. */
  #up(verb: string, argumentsOf: (view: HostView) => Promise<string[]>): Promise<void> {
    const { name: host, queue, compose } = this.host;
    return queue.run(async () => {
      using step = this.options.progress.follow(`Compose is working on ${this.#name} on ${host}`, USUAL_MS);
      const words = ['up', ...(await argumentsOf(await this.#view()))];
      await compose.must(`${verb} service "${this.#name}"`, words, step.report);
    });
  }
}

async function stopContainers(
  host: TargetHost,
  containers: readonly ProjectContainer[],
  progress: Progress,
): Promise<void> {
  const stop = async ({ id, name, status }: ProjectContainer): Promise<void> => {
    if (status === 'exited' || status === 'dead') return;
    using _step = progress.follow(`waiting until ${name} on ${host.name} has stopped`, USUAL_MS);
    await unlessMissing(host.link.docker.change('POST', `/containers/${id}/stop`, undefined, STOP_MAX_MS));
  };
  await Promise.all(containers.map(stop));
}

/** Stops the containers first. Their volumes stay, also the anonymous ones. */
export async function removeContainers(
  host: TargetHost,
  containers: readonly ProjectContainer[],
  progress: Progress,
): Promise<void> {
  await stopContainers(host, containers, progress);
  await host.queue.run(() =>
    Promise.all(
      containers.map(({ id }) => unlessMissing(host.link.docker.change('DELETE', `/containers/${id}`))),
    ),
  );
}
