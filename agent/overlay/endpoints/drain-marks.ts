/**
 * Decides which further endpoints of a drained container get the mark `isDrained`.
 *
 * The mark is a field of the endpoint, so it outlasts the daemon and ends with the container's run. A
 * container that has not started has no endpoint, so its ID waits here. The ID stays until the container is
 * resumed, so a new release that crashes gets no connection after its restart either.
 */
import { z } from 'zod';
import { listUnder } from '../../platform/store/state-file.ts';
import type { StateFile, StateFormat } from '../../platform/store/state-file.ts';
import type { Endpoint } from './endpoint.ts';

export const FULL_ID = /^[0-9a-f]{64}$/;
/** Nothing reports the removal of a container, but no later container has its ID. */
const WAITING_MAX = 1_024;

export const DRAIN_MARKS_FILE: StateFormat<readonly string[]> = {
  name: 'drained-containers.json',
  subject: 'the list of containers that were drained before their start',
  ...listUnder('containers', z.array(z.string())),
  writing: 'required',
  ifDamaged: 'ignore',
  consequence: 'they get connections when they start',
};

type MarksFile = Pick<StateFile<readonly string[]>, 'read' | 'write'>;

export class DrainMarks {
  readonly #file: MarksFile | undefined;
  #waiting: readonly string[];

  constructor(file?: MarksFile) {
    this.#file = file;
    this.#waiting = file?.read() ?? [];
  }

  /** Sets whether the containers with these full IDs start as drained. Throws OverlaydError. */
  setWaiting(ids: readonly string[], isDrained: boolean): void {
    const others = this.#waiting.filter((id) => !ids.includes(id));
    const waiting = isDrained ? [...others, ...ids].slice(-WAITING_MAX) : others;
    if (waiting.join() === this.#waiting.join()) return;

    this.#file?.write(waiting);
    this.#waiting = waiting;
  }

  /** Whether the endpoint belongs to a drained container. `all` may contain its earlier version. */
  covers(endpoint: Endpoint, all: Iterable<Endpoint>): boolean {
    return (
      this.#waiting.some((id) => hasContainerId(endpoint, id)) ||
      Iterator.from(all).some((other) => other.isDrained === true && isSameRun(endpoint, other))
    );
  }
}

/** The short ID is an alias of a Docker container, and is known before the other details. */
export function hasContainerId({ workload }: Endpoint, id: string): boolean {
  if (workload?.container !== undefined) return workload.container.id === id;
  return FULL_ID.test(id) && workload?.aliases?.includes(id.slice(0, 12)) === true;
}

/** Whether two endpoints belong to one run of one container. */
export function isSameRun(a: Endpoint, b: Endpoint): boolean {
  return (
    a.id === b.id || (a.netns !== undefined && a.netns === b.netns && a.netnsIdentity === b.netnsIdentity)
  );
}
