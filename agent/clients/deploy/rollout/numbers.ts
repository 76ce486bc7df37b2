/**
 * Creates containers whose names are unused on the network.
 *
 * Compose numbers the containers of each host by itself, and no setting chooses a number. So Compose creates
 * containers until enough of them have a number that no other host uses, and the others are removed.
 */
import { runningBackends } from '../../compose/cluster-warnings.ts';
import type { ProjectContainer } from '../../compose/engine/containers.ts';
import type { ServiceOnHost } from './service-on-host.ts';

export class ContainerNumbers {
  readonly #used: Set<number>;

  /** `places` are those of one service. */
  constructor(places: readonly ServiceOnHost[]) {
    const known = places.flatMap(({ planned }) => planned.map(({ number }) => number));
    const elsewhere = places
      .slice(0, 1)
      .flatMap(({ facts, host }) => runningBackends(facts.service, host.deployment))
      .map(({ container }) => Number(/\d+$/.exec(container)));
    this.#used = new Set([...known, ...elsewhere]);
  }

  /** Returns `count` new containers, which are not started. */
  async create(place: ServiceOnHost, count: number): Promise<ProjectContainer[]> {
    let all = await place.containers();
    const older = new Set(all.map(({ id }) => id));
    const chosen: ProjectContainer[] = [];
    while (chosen.length < count) {
      const highest = Math.max(0, ...all.map(({ number }) => number));
      await place.scaleTo(all.length + this.#distance(highest, count - chosen.length));
      all = await place.containers();
      for (const container of all) {
        if (older.has(container.id) || this.#used.has(container.number) || chosen.length === count) continue;
        this.#used.add(container.number);
        chosen.push(container);
      }
    }

    await place.remove(all.filter(({ id }) => !older.has(id) && !chosen.some((each) => each.id === id)));
    return chosen;
  }

  /** How many numbers after `highest` contain `count` unused ones. */
  #distance(highest: number, count: number): number {
    let number = highest;
    for (let found = 0; found < count;) if (!this.#used.has(++number)) found++;
    return number - highest;
  }
}
