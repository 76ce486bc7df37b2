/** Runs a job to its end, on one host after the other. Its exited container shows that it has run. */
import { containersPerHost } from '../../compose/project.ts';
import { isRunning } from '../planning/survey.ts';
import { settled } from '../settle.ts';
import type { ServiceOnHost } from './service-on-host.ts';
import type { ServiceRun } from './service-run.ts';
import { awaitSound } from './watch.ts';

export async function runJob(run: ServiceRun): Promise<void> {
  // A run of an earlier deployment ends first, whatever its result.
  const earlier = [...run.leaving, ...run.staying.filter((place) => run.actionOn(place) === 'run')];
  for (const place of earlier)
    await Promise.allSettled(place.planned.filter(isRunning).map((each) => awaitSound(place, each, false)));
  for (const place of run.leaving) await place.remove(await place.containers());

  for (const place of run.staying) {
    await run.pause();
    if (run.actionOn(place) === 'run') await runOn(place);
    else await settled(place.planned.map((each) => awaitSound(place, each, false)));
  }
}

async function runOn(place: ServiceOnHost): Promise<void> {
  const { name, definition } = place.facts.service;
  await place.host.files.update(name);
  await place.recreate(containersPerHost(definition));
  const containers = await place.containers();
  place.say('running', containers);
  await place.start();
  try {
    await settled(containers.map((each) => awaitSound(place, each, false)));
  } catch (error) {
    // Docker would go on repeating a job that fails. One that is only slow may end by itself.
    await place.stop((await place.containers()).filter(({ restarts }) => restarts > 0));
    throw error;
  }
}
