/** Updates a service whose old container must stop before its new one starts, one host at a time. */
import { reasonOf } from '../../../platform/base/reason.ts';
import type { ProjectContainer } from '../../compose/engine/containers.ts';
import { containersPerHost } from '../../compose/project.ts';
import { isRunning } from '../planning/survey.ts';
import { settled } from '../settle.ts';
import type { ServiceOnHost } from './service-on-host.ts';
import { failedWith, isServing } from './service-run.ts';
import type { ServiceRun } from './service-run.ts';

export async function recreateService(run: ServiceRun): Promise<void> {
  const { staying, leaving } = run;
  // The new containers may need the names of the old ones, and two copies would split the data.
  for (const place of leaving) {
    await drainIfCovered(place, run);
    place.say('stopping', place.planned.filter(isRunning));
    await place.stop(place.planned);
  }

  const newcomers = staying.filter(({ planned }) => planned.length === 0);
  const outdated = staying.filter((place) => place.planned.some((each) => place.isOutdated(each)));
  const current = staying.filter((place) => !newcomers.includes(place) && !outdated.includes(place));
  // A release that an earlier run has left must prove sound before it replaces another container.
  const groups =
    run.isLive && outdated.length > 0 ? [current, ...outdated.map((place) => [place]), newcomers] : [staying];
  try {
    for (const group of groups.filter(({ length }) => length > 0)) {
      await run.pause();
      await settled(group.map((place) => prepare(place, run)));
      await run.startTogether(group);
    }
  } catch (error) {
    throw failedWith(error, await undoMove(newcomers, leaving));
  }

  for (const place of leaving) {
    place.say('removing', place.planned);
    await place.remove(await place.containers());
  }
}

/** Leaves the right containers, which may be stopped. */
async function prepare(place: ServiceOnHost, run: ServiceRun): Promise<void> {
  const { planned, host, facts } = place;
  const count = containersPerHost(facts.service.definition);
  const old = planned.filter((each) => place.isOutdated(each));
  if (old.length > 0) {
    // An interrupted Compose leaves a new container under the number of the old one.
    const isTwin = ({ id, number }: ProjectContainer): boolean =>
      old.some((each) => each.number === number && each.id !== id);
    await place.remove(planned.filter((each) => each.status === 'created' && isTwin(each)));
    await drainIfCovered(place, run);
    place.say('recreating', old);
    try {
      await host.files.update(facts.service.name);
      return await place.recreate(count);
    } catch (error) {
      // Compose stops an old container only once it has created the new one.
      await place.release((await place.containers()).filter(isRunning));
      throw error;
    }
  }

  await host.files.update(facts.service.name);
  if (planned.length > count) {
    if (planned.slice(0, count).some(isServing)) await place.drain(planned.slice(count));
    await place.remove(planned.slice(count));
  } else if (planned.length < count) await place.scaleTo(count);
}

/** Without another backend, draining would only lengthen the outage. */
async function drainIfCovered(place: ServiceOnHost, { places }: ServiceRun): Promise<void> {
  const others = await Promise.all(places.filter((each) => each !== place).map((each) => each.containers()));
  if (others.flat().some(isServing)) await place.drain(place.planned);
}

/** Starts the containers that were stopped for a move. Returns what the user has to know. */
async function undoMove(
  newcomers: readonly ServiceOnHost[],
  leaving: readonly ServiceOnHost[],
): Promise<string | undefined> {
  const stopped = leaving.filter(({ planned }) => planned.some(isRunning));
  if (stopped.length === 0) return undefined;
  const hosts = stopped.map(({ host }) => host.name).join(', ');
  try {
    // An old container must not run beside a new one that cannot be removed.
    for (const place of newcomers) await place.remove(await place.containers());
    for (const { host, planned } of stopped)
      for (const { id } of planned.filter(isRunning)) await host.link.docker.start(id);
    return `The service runs on ${hosts} again.`;
  } catch (error) {
    return `The old containers on ${hosts} stay stopped: ${reasonOf(error)}.`;
  }
}
