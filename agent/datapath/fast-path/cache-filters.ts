/**
 * Attaches the cache programs to interfaces, and takes over from the filters of an earlier run.
 *
 * A filter keeps its program and maps alive, so the entries of an earlier run keep forwarding until their
 * lease ends. This run cannot reach those maps; it can only replace the filters. If it did so before its own
 * tables were filled, the core would drop the frames of running connections. Inherited filters therefore stay
 * until `takeOver`.
 *
 * An inherited entry names its output by interface index, and the kernel does not reuse indexes. So it cannot
 * deliver to the successor of a removed container.
 */
import type { Log } from '../../platform/base/log.ts';
import { attachFilter, listFilters, removeFilter } from '../../platform/io/bpf/tc.ts';
import type { Direction, FilterPosition } from '../../platform/io/bpf/tc.ts';
import type { InterfaceWatch } from '../repair/interface-watch.ts';
import type { CacheFilters } from './interface.ts';

const PRIORITY = 4789;
const FILTER_NAME = 'overlayd-cache';

export class InterfaceFilters implements CacheFilters {
  readonly #log: Pick<Log, 'warn'>;
  readonly #watch: Pick<InterfaceWatch, 'setCacheFilter'>;
  /** The programs that wait to replace an inherited filter, by interface index. */
  readonly #waiting = new Map<number, { readonly direction: Direction; readonly program: number }>();
  #hasTakenOver = false;

  constructor(watch: Pick<InterfaceWatch, 'setCacheFilter'>, log: Pick<Log, 'warn'>) {
    this.#watch = watch;
    this.#log = log;
  }

  /** True while a filter of an earlier run is still in use. */
  get isWaiting(): boolean {
    return this.#waiting.size > 0;
  }

  set(ifindex: number, direction: Direction, program: number): void {
    const position = positionOf(ifindex, direction);
    const attach = (): void => attachFilter(position, program, FILTER_NAME);
    this.#watch.setCacheFilter(ifindex, { ...position, name: FILTER_NAME, attach });
    if (!this.#hasTakenOver && hasCacheFilter(ifindex, direction))
      this.#waiting.set(ifindex, { direction, program });
    else attach();
  }

  forget(ifindex: number): void {
    this.#waiting.delete(ifindex);
    this.#watch.setCacheFilter(ifindex, undefined);
  }

  /** Removes the cache filter of this run or of an earlier one. Throws OverlaydError. */
  remove(ifindex: number, direction: Direction): void {
    this.forget(ifindex);
    removeCacheFilter(ifindex, direction);
  }

  /**
   * Replaces all inherited filters. Each replacement is atomic, so no frame passes an interface unfiltered.
   */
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
