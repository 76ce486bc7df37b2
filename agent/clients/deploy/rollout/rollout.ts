/**
 * Carries out a plan, in the order of `depends_on`.
 *
 * The services that are running are updated one after the other, so a bad release stops the others. Those
 * that run nowhere start at the same time, as with Compose, because they may need each other to turn healthy.
 */
import { OverlaydError } from '../../../platform/base/errors.ts';
import { SerialQueue } from '../../../platform/base/serial-queue.ts';
import type { Plan } from '../planning/plan.ts';
import { isChange } from '../planning/steps.ts';
import type { ServicePlan } from '../planning/steps.ts';
import { containersOf } from '../planning/survey.ts';
import { settled } from '../settle.ts';
import { runJob } from './job.ts';
import { provideNetworks } from './networks.ts';
import { recreateService } from './recreate.ts';
import { replaceService } from './replace.ts';
import { removeContainers } from './service-on-host.ts';
import type { RolloutOptions } from './service-on-host.ts';
import { ServiceRun } from './service-run.ts';
import { awaitSound } from './watch.ts';

/** Throws OverlaydError. */
export async function rollOut(plan: Plan, options: RolloutOptions): Promise<void> {
  const { progress } = options;
  const existing = await provideNetworks(plan, progress);
  await settled(
    plan.hosts.map(async (host) => {
      const changed = plan.steps.filter((step) => step.host === host.name && isChange(step));
      const names = host.services
        .map(({ name }) => name)
        .filter((name) => changed.some(({ service }) => service === name));
      using step = progress.follow(`sending files to ${host.name}`);
      await host.files.send(names, step.report);
      await host.writeOverride(existing);
    }),
  );

  // A service that has got another name may need the ports of its former containers.
  for (const { service, host: name } of plan.orphans) {
    const host = plan.hosts.find((each) => each.name === name)!;
    progress.say(`removing ${service} on ${name}`);
    await removeContainers(host, containersOf(service!, host), progress);
  }

  await new Schedule(plan, options).run();
  await settled(plan.hosts.map(({ files }) => files.prune()));
}

class Schedule {
  readonly #runs: ReadonlyMap<string, ServiceRun>;
  readonly #results = new Map<ServiceRun, Promise<void>>();
  readonly #updates = new SerialQueue();
  readonly #stop = new AbortController();

  constructor({ services, hosts }: Plan, options: RolloutOptions) {
    const runOf = (plan: ServicePlan): ServiceRun => new ServiceRun(plan, hosts, options, this.#stop.signal);
    this.#runs = new Map(services.map((plan) => [plan.service.name, runOf(plan)]));
  }

  /** A service without a change is awaited last, because a change of another one may repair it. */
  async run(): Promise<void> {
    const runs = [...this.#runs.values()];
    const changing = runs.filter(({ facts }) => facts.steps.some(isChange));
    const stopOnFailure = (run: ServiceRun): Promise<void> =>
      this.#finish(run).catch((error: unknown) => this.#stop.abort(error));
    await Promise.all(changing.map(stopOnFailure));
    if (!this.#stop.signal.aborted)
      await Promise.all(runs.filter(({ facts }) => facts.kind !== 'watched').map(stopOnFailure));
    if (this.#stop.signal.aborted) throw stoppedBy(this.#stop.signal.reason);
  }

  #finish(run: ServiceRun): Promise<void> {
    return this.#results.getOrInsertComputed(run, async () => {
      const { steps, kind } = run.facts;
      if (!steps.some(isChange))
        return void (await settled(
          run.staying.flatMap((place) => place.planned.map((each) => awaitSound(place, each, false))),
        ));

      await this.#awaitDependencies(run);
      const update = async (): Promise<void> => {
        this.#stop.signal.throwIfAborted();
        try {
          await (kind === 'job' ? runJob : kind === 'replaceable' ? replaceService : recreateService)(run);
        } catch (error) {
          // The next update in the queue must not begin.
          this.#stop.abort(error);
          throw error;
        }
      };
      await (run.isLive ? this.#updates.run(update) : update());
    });
  }

  /** If a dependency has no change, this waits for the changes of its own dependencies. */
  async #awaitDependencies({ facts }: ServiceRun, isIndirect = false): Promise<void> {
    for (const [name, { condition = 'service_started', required }] of facts.service.definition.depends_on) {
      const other = this.#runs.get(name);
      if (other === undefined) continue;
      if (other.facts.steps.some(isChange)) {
        const done = this.#finish(other);
        await (condition === 'service_started' ? Promise.race([other.started, done]) : done);
        continue;
      }

      await this.#awaitDependencies(other, true);
      if (condition === 'service_started' || isIndirect) continue;
      await this.#finish(other).catch((error: unknown) => {
        if (required !== false) throw error;
      });
    }
  }
}

function stoppedBy(error: unknown): unknown {
  if (!(error instanceof OverlaydError) || error.code !== 'OVL_DEPLOY_FAILED') return error;
  const next =
    'The deployment has stopped. Correct the fault or go back to the former files, and deploy again.';
  return error.reworded({ hint: [error.hint, next].join(' ').trim() });
}
