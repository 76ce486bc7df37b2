/** Keeps a cache filter on the interface of each port, and tells the core which interface that is. */
import type { Log } from '../../platform/base/log.ts';
import type { Unwatch } from '../../platform/base/signal.ts';
import type { Direction } from '../../platform/io/bpf/tc.ts';
import type { Dataplane, PortInterface } from '../dataplane/dataplane.ts';
import type { InterfaceFilters } from './cache-filters.ts';

/** The descriptor of the cache program for each kind of interface, and for the host link. */
export type PortPrograms = Readonly<Record<PortInterface['kind'] | 'host', number>>;

/**
 * A container's frames arrive at the host end of its veth pair. Frames that the core would read leave through
 * a TAP.
 */
const DIRECTIONS: Readonly<Record<PortInterface['kind'], Direction>> = { veth: 'ingress', tap: 'egress' };

export interface PortFiltersOptions {
  readonly dataplane: Pick<Dataplane, 'portInterfaces' | 'portInterfaceChanges' | 'flowCache' | 'hostLink'>;
  readonly filters: InterfaceFilters;
  /** Undefined if the fast path is off. The filters of an earlier run are then removed. */
  readonly programs: PortPrograms | undefined;
  readonly log: Pick<Log, 'warn'>;
}

export class PortFilters {
  readonly #options: PortFiltersOptions;
  readonly #unwatch: Unwatch;

  constructor(options: PortFiltersOptions) {
    const { dataplane, programs } = options;
    this.#options = options;
    for (const [port, link] of dataplane.portInterfaces) this.#update(port, link, programs);
    this.#unwatch = dataplane.portInterfaceChanges.watch(({ port, before, after }) => {
      if (before !== undefined) this.#update(port, before, undefined);
      if (after !== undefined) this.#update(port, after, programs);
    });
  }

  /** The filters stay attached unless `isRemoved` is true. */
  close(isRemoved: boolean): void {
    this.#unwatch();
    if (!isRemoved) return;
    for (const [port, link] of this.#options.dataplane.portInterfaces) this.#update(port, link, undefined);
  }

  /**
   * Attaches the filter, or removes it if there are no programs. A port without a filter still works, through
   * the core.
   */
  #update(
    port: number,
    { kind, name, index, tapIndex }: PortInterface,
    programs: PortPrograms | undefined,
  ): void {
    const { dataplane, filters, log } = this.#options;
    try {
      if (programs === undefined) return filters.remove(index, DIRECTIONS[kind]);
      filters.set(index, DIRECTIONS[kind], programs[port === dataplane.hostLink.port ? 'host' : kind]);
      dataplane.flowCache.setInterface(port, { ifindex: index, kind, tapIfindex: tapIndex });
    } catch (err) {
      log.warn({ err, tap: name }, 'cannot change the fast path filter of an interface');
    }
  }
}
