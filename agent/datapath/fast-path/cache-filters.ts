/**
 * Attaches the cache programs to interfaces, and takes over from the filters of an earlier run.
 *
 * A filter keeps its program and maps alive, so the entries of an earlier run keep forwarding until their lease ends. This run
 * cannot reach those maps; it can only replace the filters. If it did so before its own tables were filled, the core would drop
 * the frames of running connections. Inherited filters therefore stay until `takeOver`.
 *
 * An inherited entry names its output by interface index, and the kernel does not reuse indexes. So it cannot deliver to the
 * successor of a removed container.
 */
import type { Log } from '../../platform/base/log.ts';
import { attachFilter, listFilters, removeFilter } from '../../platform/io/tc.ts';
import type { Direction, FilterPosition } from '../../platform/io/tc.ts';
import type { CacheFilters } from './interface.ts';

const PRIORITY = 4789;
const FILTER_NAME = 'overlayd-cache';

export class InterfaceFilters implements CacheFilters {
  readonly #log: Pick<Log, 'warn'>;
  /** The programs that wait to replace an inherited filter, by interface index. */
  readonly #waiting = new Map<number, { readonly direction: Direction; readonly program: number }>();
  #hasTakenOver = false;

  constructor(log: Pick<Log, 'warn'>) {
    this.#log = log;
  }

  /** True while a filter of an earlier run is still in use. */
  get isWaiting(): boolean {
    return this.#waiting.size > 0;
  }

  set(ifindex: number, direction: Direction, program: number): void {
    if (!this.#hasTakenOver && hasCacheFilter(ifindex, direction))
      this.#waiting.set(ifindex, { direction, program });
    else attachFilter(positionOf(ifindex, direction), program, FILTER_NAME);
  }

  forget(ifindex: number): void {
    this.#waiting.delete(ifindex);
  }

  /** Removes the cache filter of this run or of an earlier one. Throws OverlaydError. */
  remove(ifindex: number, direction: Direction): void {
    this.forget(ifindex);
    removeCacheFilter(ifindex, direction);
  }

  /** Replaces all inherited filters. Each replacement is atomic, so no frame passes an interface unfiltered. */
  takeOver(): void {
    this.#hasTakenOver = true;
    for (const [ifindex, { direction, program }] of this.#waiting) {
      try {
        // The interface may have been deleted, which the data path reports separately.
        if (hasCacheFilter(ifindex, direction)) this.set(ifindex, direction, program);
      } catch (err) {
        this.#log.warn({ err }, 'cannot replace a fast path filter of the previous run');
      }
    }
    this.#waiting.clear();
  }
}

/** Does nothing if the interface has no cache filter. Throws OverlaydError. */
export function removeCacheFilter(ifindex: number, direction: Direction): void {
  if (hasCacheFilter(ifindex, direction)) removeFilter(positionOf(ifindex, direction));
}

function positionOf(ifindex: number, direction: Direction): FilterPosition {
  return { ifindex, direction, priority: PRIORITY };
}

function hasCacheFilter(ifindex: number, direction: Direction): boolean {
  return listFilters(ifindex, direction).some(
    ({ priority, name }) => priority === PRIORITY && name === FILTER_NAME,
  );
}
