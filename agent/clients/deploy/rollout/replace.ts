/**
 * Updates a replaceable service: a new container starts and proves sound, and only then an old one is drained
 * and removed.
 *
 * The containers are all the state that there is, so a later run continues wherever this one ends.
 */
import type { ProjectContainer } from '../../compose/engine/containers.ts';
import { containersPerHost } from '../../compose/project.ts';
import { isRunning } from '../planning/survey.ts';
import { settled } from '../settle.ts';
import { ContainerNumbers } from './numbers.ts';
import type { ServiceOnHost } from './service-on-host.ts';
import { failedWith, isServing } from './service-run.ts';
import type { ServiceRun } from './service-run.ts';
import { awaitSound } from './watch.ts';

const REMOVED = 'That container is removed, and the other containers of the service keep serving.';

export async function replaceService(run: ServiceRun): Promise<void> {
  const { staying, leaving } = run;
  const numbers = new ContainerNumbers(run.places);
  // A stopped container may have a name that another host uses by now.
  for (const place of staying) await place.remove(place.planned.filter((each) => !isAlive(place, each)));

  if (run.isLive) {
    // A container that an earlier run has left must prove sound before another host gets the same release.
    const hasCurrent = (place: ServiceOnHost): number =>
      Number(place.planned.some((each) => isAlive(place, each) && !place.isOutdated(each)));
    for (const place of staying.toSorted((a, b) => hasCurrent(b) - hasCurrent(a)))
      await replaceOn(place, numbers, run);
  } else await startEverywhere(run, numbers);

  const hasSuccessor = containersPerHost(run.facts.service.definition) > 0;
  for (const place of leaving) {
    await run.pause();
    await retire(place, await place.containers(), hasSuccessor);
  }
}

function isAlive(place: ServiceOnHost, container: ProjectContainer): boolean {
  return (
    isRunning(container) ||
    (['paused', 'restarting'].includes(container.status) && !place.isOutdated(container))
  );
}

/** The replicas may need each other to turn healthy. */
async function startEverywhere(run: ServiceRun, numbers: ContainerNumbers): Promise<void> {
  const count = containersPerHost(run.facts.service.definition);
  for (const place of run.staying) {
    const present = await place.containers();
    await place.remove(present.slice(count));
    await numbers.create(place, Math.max(0, count - present.length));
  }
  await run.startTogether(run.staying);
}

async function replaceOn(place: ServiceOnHost, numbers: ContainerNumbers, run: ServiceRun): Promise<void> {
  const { service, settings } = place.facts;
  const count = containersPerHost(service.definition);
  const present = await place.containers();
  const old = present.filter((each) => place.isOutdated(each));
  const current = present.filter((each) => !place.isOutdated(each));
  const surplus = current.splice(count);

  const hasOldRelease = run.places.some((each) =>
    each.planned.some((one) => each.isOutdated(one) && isServing(one)),
  );
  await prove(place, current, hasOldRelease, async () => undefined);

  while (current.length < count) {
    await run.pause();
    const fresh = await numbers.create(place, Math.min(settings.parallelism, count - current.length));
    await prove(place, fresh, true, async () => {
      // A health check keeps connections away by itself.
      if (!place.facts.hasHealthCheck) await place.holdBack(fresh);
      place.say('starting', fresh);
      await place.start();
    });
    current.push(...fresh);
    await retire(place, old.splice(0, current.length + old.length - count), true);
  }
  await retire(place, [...old, ...surplus], true);
}

/** Returns when all hosts use the containers. If `isDisposable`, those that fail are removed. */
async function prove(
  place: ServiceOnHost,
  containers: readonly ProjectContainer[],
  isDisposable: boolean,
  start: () => Promise<void>,
): Promise<void> {
  const unproved = new Set(containers);
  try {
    await start();
    await settled(
      containers.map(async (container) => {
        await awaitSound(place, container, false);
        unproved.delete(container);
      }),
    );
  } catch (error) {
    if (!isDisposable) throw error;
    await place.remove([...unproved]);
    throw failedWith(error, REMOVED);
  }
  await place.release(containers);
}

async function retire(
  place: ServiceOnHost,
  containers: readonly ProjectContainer[],
  drains: boolean,
): Promise<void> {
  if (drains) await place.drain(containers);
  place.say('removing', containers);
  await place.remove(containers);
}
