/**
 * Keeps overlayd's interfaces on this host and their tc filters as overlayd has set them up, and works around
 * the filters that other programs put in front of them (fallbacks.ts).
 *
 * A netlink notification names the interface, and only that one is compared. The kernel does not announce tcx
 * programs, so they are polled. An idle host polls and audits a fixed number of interfaces per second,
 * however many it has. Programs attach to all interfaces or to new ones, so the newest are polled every time,
 * and one find leads to a poll of all.
 */
import { everySeconds } from '../../platform/base/beat.ts';
import type { Log } from '../../platform/base/log.ts';
import { CoalescedTask } from '../../platform/base/serial-queue.ts';
import { unwatchAll } from '../../platform/base/signal.ts';
import type { Unwatch } from '../../platform/base/signal.ts';
import type { CloseOptions, Feature } from '../../platform/feature/feature.ts';
import { indexesIn, readLinkAt } from '../../platform/io/netlink/links.ts';
import { monitorNetlink } from '../../platform/io/netlink/netlink-monitor.ts';
import type { OwnFilter } from '../../platform/io/bpf/tc.ts';
import type { DescriptorStore } from '../../platform/io/tap/descriptor-store.ts';
import { Fallbacks } from './fallbacks.ts';
import { repairMessage } from './messages.ts';
import { restore, tcxLabels } from './restore.ts';
import type { ForeignFilter, OwnInterface, Restoration } from './restore.ts';

/** The ways in which an interface still differs from its set-up. */
export interface Trouble {
  readonly name: string;
  readonly port: number | undefined;
  readonly foreign: readonly ForeignFilter[];
  /** True if a foreign filter can take frames from overlayd, because the kernel refused the fallback. */
  readonly lacksFallback: boolean;
  /** Why a setting or a filter could not be restored. */
  readonly failure: Error | undefined;
  /** True if that failure keeps all frames from passing the interface. */
  readonly isCutOff: boolean;
}

interface Watched {
  readonly own: OwnInterface;
  /** The tcx programs at its ingress when it was last polled. */
  tcx: string;
  trouble?: Trouble | undefined;
}

/** One change causes several notifications. */
const SETTLE_MS = 50;
/** More would keep the main thread from its other work when a program has changed all interfaces. */
const CHECKS_PER_RUN = 32;
const [POLLS_PER_SECOND, NEWEST_POLLED] = [16, 8];
const AUDIT_SECONDS = 5;

export class InterfaceWatch implements Feature {
  readonly #log: Pick<Log, 'warn' | 'info'>;
  readonly #fallbacks: Fallbacks;
  /** All collections have the interface index as their key. */
  readonly #watched = new Map<number, Watched>();
  readonly #cacheFilters = new Map<number, OwnFilter>();
  readonly #changed = new Set<number>();
  /**
   * The interfaces that were repaired in this second. They wait for the next, so a program that undoes each
   * repair causes no busy loop.
   */
  readonly #resting = new Set<number>();
  readonly #failed = new Set<number>();
  readonly #nextPolled = inTurn(this.#watched);
  readonly #nextAudited = inTurn(this.#watched);
  #newest: readonly number[] = [];
  readonly #task = new CoalescedTask(() => this.#checkChanged(), { delayMs: SETTLE_MS });
  readonly #unwatch: Unwatch;
  #hasAllInterfaces = false;

  constructor(descriptors: Pick<DescriptorStore, 'take'>, log: Pick<Log, 'warn' | 'info'>) {
    this.#log = log;
    this.#fallbacks = new Fallbacks(descriptors);
    this.#unwatch = unwatchAll(
      monitorNetlink(['links', 'tc'], (messages) =>
        this.#markChanged(messages === undefined ? this.#watched.keys() : indexesIn(messages)),
      ).unwatch,
      everySeconds(1, () => this.#poll()),
      everySeconds(AUDIT_SECONDS, () => this.#markChanged([...this.#nextAudited(1), ...this.#failed])),
    );
  }

  /** Call it when the interface is set up. */
  add(own: OwnInterface): void {
    this.#watched.set(own.index, { own, tcx: '' });
    this.#newest = [own.index, ...this.#newest.slice(0, NEWEST_POLLED - 1)];
    this.#markChanged([own.index]);
  }

  /** Call it when the interfaces of the earlier run are open. Its fallbacks stay until all are checked. */
  takeOver(): void {
    this.#hasAllInterfaces = true;
    this.#task.schedule();
  }

  /** Call it before the interface is deleted or given up. */
  forget(index: number): void {
    for (const each of [this.#watched, this.#changed, this.#resting, this.#failed]) each.delete(index);
    this.#fallbacks.remove(index);
  }

  setCacheFilter(index: number, filter: OwnFilter | undefined): void {
    if (filter === undefined) this.#cacheFilters.delete(index);
    else this.#cacheFilters.set(index, filter);
  }

  /** The present troubles of the interfaces of one port, or of all interfaces. */
  troubles(port?: number): Trouble[] {
    const chosen = [...this.#watched.values()].filter(({ own }) => port === undefined || own.port === port);
    for (const watched of chosen) {
      const { index } = watched.own;
      const isDue = port !== undefined || this.#changed.has(index) || this.#failed.has(index);
      if (this.#pollTcx(index) || isDue) this.#check(index);
    }
    return chosen.flatMap(({ own }) => this.#watched.get(own.index)?.trouble ?? []);
  }

  close(): void {
    this.#unwatch();
    void this.#task.close();
  }

  closeLast(options?: CloseOptions): void {
    this.#fallbacks.close(options);
  }

  #markChanged(indexes: Iterable<number>): void {
    for (const index of indexes) {
      if (!this.#watched.has(index)) continue;
      this.#changed.add(index);
      this.#task.schedule();
    }
  }

  #poll(): void {
    this.#resting.clear();
    if (this.#changed.size > 0) this.#task.schedule();
    const polled = new Set([...this.#newest, ...this.#nextPolled(POLLS_PER_SECOND)]);
    const found = [...polled].filter((index) => this.#pollTcx(index));
    this.#markChanged(found);
    // A program on a new interface says nothing about the old ones, and a poll of all would make each attach
    // slower than the last.
    if (found.some((index) => !this.#newest.includes(index)))
      this.#markChanged([...this.#watched.keys()].filter((index) => this.#pollTcx(index)));
  }

  /** Returns true if the tcx programs at the interface's ingress differ from those of the last call. */
  #pollTcx(index: number): boolean {
    const watched = this.#watched.get(index);
    if (watched?.own.fallback === undefined) return false;
    const before = watched.tcx;
    watched.tcx = tcxLabels(index, 'ingress').join();
    return watched.tcx !== before;
  }

  #checkChanged(): void {
    let checks = 0;
    for (const index of this.#changed) {
      if (this.#resting.has(index)) continue;
      if (++checks > CHECKS_PER_RUN) return this.#task.schedule();
      this.#check(index);
    }
    if (this.#hasAllInterfaces) this.#fallbacks.releaseInherited();
  }

  /** Never throws. */
  #check(index: number): void {
    const watched = this.#watched.get(index);
    this.#changed.delete(index);
    if (watched === undefined) return;
    const { own } = watched;
    this.#pollTcx(index);
    try {
      const link = readLinkAt(index);
      const cacheFilter = this.#cacheFilters.get(index);
      const filters = cacheFilter === undefined ? own.filters : [cacheFilter, ...own.filters];
      // An interface that is moved here from another namespace may get the index of a deleted one.
      const result = link?.kind === own.kind ? restore(own, filters, link) : undefined;
      if (result === undefined || (result.failures.length > 0 && readLinkAt(index) === undefined)) {
        this.forget(index);
        return own.onDeleted?.();
      }
      if (result.restored.length > 0) this.#log.warn({ tap: own.name }, repairMessage(result.restored));
      if (result.restored.length + result.failures.length > 0) this.#resting.add(index);
      this.#setTrouble(watched, this.#workAround(own, result));
    } catch (error) {
      const unknown = { foreign: [], lacksFallback: false, isCutOff: false };
      this.#setTrouble(watched, { ...unknown, name: own.name, port: own.port, failure: error as Error });
    }
  }

  /** Adds or removes the fallback, and returns what remains wrong. */
  #workAround(
    { index, name, port, fallback, filters }: OwnInterface,
    { foreign, failures }: Restoration,
  ): Trouble {
    const lacksFilter = failures.some(({ filter }) => filter?.direction === 'ingress');
    const isPreceded = foreign.some(({ direction }) => direction === 'ingress');
    let failure = failures[0]?.error;
    let lacksFallback = false;
    try {
      if (fallback !== undefined && (lacksFilter || isPreceded)) this.#fallbacks.add(index, name, fallback);
      else this.#fallbacks.remove(index);
    } catch (error) {
      failure ??= error as Error;
      lacksFallback = true;
    }
    // Without a cache filter or a guard, frames still pass.
    const isCutOff = failures.some(
      ({ filter }) =>
        filter === undefined || (lacksFallback && filter.direction === 'ingress' && filters.includes(filter)),
    );
    return { name, port, foreign, lacksFallback, failure, isCutOff };
  }

  #setTrouble(watched: Watched, trouble: Trouble): void {
    const { name: tap, foreign, failure } = trouble;
    const before = watched.trouble;
    watched.trouble = foreign.length > 0 || failure !== undefined ? trouble : undefined;
    if (failure === undefined) this.#failed.delete(watched.own.index);
    else this.#failed.add(watched.own.index);
    if (failure !== undefined && failure.message !== before?.failure?.message)
      this.#log.warn(
        { tap, err: failure },
        'cannot repair an interface after a change from outside overlayd; retrying',
      );
    for (const { direction, label } of foreign) {
      if (before?.foreign.some((each) => each.direction === direction && each.label === label) !== true)
        this.#log.info({ tap }, `${label} of another program runs before overlayd's ${direction} filters`);
    }
  }
}

/** Returns a function that gives the next keys of a changing map, and starts again after the last one. */
function inTurn(map: ReadonlyMap<number, unknown>): (count: number) => number[] {
  let keys = map.keys();
  return (count) => {
    const taken: number[] = [];
    while (taken.length < Math.min(count, map.size)) {
      const { done, value } = keys.next();
      if (done === true) keys = map.keys();
      else taken.push(value);
    }
    return taken;
  };
}
