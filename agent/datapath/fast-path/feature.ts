/**
 * The kernel fast path as a feature of the daemon: puts the chosen mode into effect, and reports it.
 *
 * A normal stop leaves the filters and the lease as they are, so that established connections outlive the
 * daemon.
 */
import type { Finding } from '../../platform/base/findings/finding.ts';
import type { Log } from '../../platform/base/log.ts';
import { Signal } from '../../platform/base/signal.ts';
import type { FastPathMode, RunConfig } from '../../platform/config/run-config.ts';
import type { CloseOptions, Feature } from '../../platform/feature/feature.ts';
import type { Dataplane } from '../dataplane/dataplane.ts';
import type { InterfaceWatch } from '../repair/interface-watch.ts';
import { InterfaceFilters } from './cache-filters.ts';
import type { FastPath, KernelTunnel } from './interface.ts';
import type { KernelRows } from './kernel-rows.ts';
import { fastPathMetrics } from './metrics.ts';
import { chooseMode, refusalOf } from './mode.ts';
import type { Choice, Refusal } from './mode.ts';
import { PortFilters } from './port-filters.ts';
import type { FastPathStatus, Suspension } from './schemas.ts';
import { fastPathText } from './summary.ts';
import type { KernelCache, Trial } from './trial.ts';

const WITHOUT_KERNEL_ROWS: Finding = {
  check: 'services',
  severity: 'info',
  what: "new connections to services pass the daemon, because it would not get the kernel's connections back after a crash",
  cure: "For the kernel's speed, run overlayd as its systemd service with overlayd-names.socket, or grant it CAP_SYS_ADMIN.",
};

export interface FastPathOptions {
  readonly config: RunConfig;
  readonly isClosedCluster: boolean;
  readonly trial: Trial;
  readonly kernelRows: Pick<KernelRows, 'areKept'>;
  readonly dataplane: Dataplane;
  readonly interfaces: InterfaceWatch;
  readonly tunnel?: KernelTunnel;
  readonly log: Log;
}

export class FastPathFeature implements Feature, FastPath {
  readonly changed = new Signal();
  readonly metrics = fastPathMetrics(() => this.#options.dataplane.flowCache.counters());
  readonly #options: FastPathOptions;
  readonly #filters: InterfaceFilters;
  /** Undefined if the fast path is off. */
  readonly #cache: KernelCache | undefined;
  readonly #ports: PortFilters;
  #choice: Choice;
  #refusal: Refusal | undefined;
  #suspension: Suspension | undefined;
  #isTunnelOpen = false;

  constructor(options: FastPathOptions) {
    const { config, isClosedCluster, trial, dataplane, log } = options;
    this.#options = options;
    this.#filters = new InterfaceFilters(options.interfaces, log);
    this.#choice = chooseMode(config.fastPath, isClosedCluster, config);
    this.#refusal = trial.refusal;
    this.#cache = this.#mapIntoCore(trial.cache);
    this.#ports = new PortFilters({
      dataplane,
      filters: this.#filters,
      programs: this.#cache?.programs,
      log,
    });
    this.#openTunnel();
  }

  get mode(): FastPathMode {
    if (this.#cache === undefined) return 'off';
    return this.#isTunnelOpen ? 'on' : 'local';
  }

  /** True while filters of an earlier run forward the established flows. */
  get isInherited(): boolean {
    return this.#filters.isWaiting;
  }

  /** Replaces the filters of an earlier run, and deletes its tunnel if this run has none. Never rejects. */
  async takeOver(): Promise<void> {
    const { tunnel, log } = this.#options;
    if (this.isInherited) log.info({}, 'the fast path takes over from the previous run');
    this.#filters.takeOver();
    if (this.#isTunnelOpen) return;
    await tunnel
      ?.close(true)
      .catch((err: unknown) =>
        log.warn({ err }, 'cannot delete the fast path interfaces of the previous run'),
      );
  }

  /**
   * Applies the default mode of a closed cluster, which `init` and `join` can make this host a part of while
   * it runs.
   */
  enterClosedCluster(): void {
    const { config, log } = this.#options;
    const choice = chooseMode(config.fastPath, true);
    if (choice.mode === this.#choice.mode) return;
    this.#choice = choice;
    this.#openTunnel();
    if (this.#isTunnelOpen) this.changed.emit();
    log.info({}, `the fast path is ${fastPathText(this.status())}`);
  }

  /** Stops the kernel from forwarding at once. Undefined lets it resume. */
  suspend(suspension: Suspension | undefined): void {
    if (this.#cache === undefined || suspension === this.#suspension) return;
    const { flowCache } = this.#options.dataplane;
    this.#suspension = suspension;
    if (suspension === undefined) flowCache.resumeLease();
    else this.#expireAll();
  }

  status(): FastPathStatus {
    const { entries, frames } = this.#options.dataplane.flowCache.counters();
    const fix = this.#refusal?.fix;
    return {
      mode: this.mode,
      wanted: this.#choice.mode,
      reason: (this.#refusal ?? this.#choice).reason,
      ...(fix !== undefined && { fix }),
      ...(this.#suspension !== undefined && { suspended: this.#suspension }),
      entries,
      frames,
    };
  }

  /** A refusal only costs speed, so it is a note and not a warning. */
  findings(): Finding[] {
    const status = this.status();
    const what = `the fast path is ${fastPathText(status)}`;
    const lacksRows = this.#cache !== undefined && !this.#options.kernelRows.areKept;
    return [
      { check: 'fast-path', severity: 'info', what, ...(status.fix !== undefined && { cure: status.fix }) },
      ...(lacksRows ? [WITHOUT_KERNEL_ROWS] : []),
    ];
  }

  async close(closing?: CloseOptions): Promise<void> {
    if (closing?.removeTaps === true) this.#expireAll();
    this.#ports.close(closing?.removeTaps === true);
    // After a failed start, a tunnel stays only if it is that of an earlier run.
    const isRemoved = closing?.removeTaps ?? (this.#isTunnelOpen && !this.isInherited);
    await this.#options.tunnel?.close(isRemoved);
  }

  /** The lease of an earlier run is out of reach, so its filters are replaced. */
  #expireAll(): void {
    this.#options.dataplane.flowCache.endLease();
    this.#filters.takeOver();
  }

  #mapIntoCore(cache: KernelCache | undefined): KernelCache | undefined {
    const { dataplane, kernelRows } = this.#options;
    if (cache === undefined) return undefined;

    try {
      dataplane.flowCache.attach({ ...cache.maps, rows: kernelRows.areKept ? cache.maps.rows : undefined });
      return cache;
    } catch (error) {
      this.#refusal = refusalOf(error);
      return undefined;
    }
  }

  #openTunnel(): void {
    const { tunnel } = this.#options;
    if (this.#cache === undefined || this.#choice.mode !== 'on' || tunnel === undefined) return;
    try {
      tunnel.open({ maps: this.#cache.maps, filters: this.#filters });
      this.#isTunnelOpen = true;
    } catch (error) {
      this.#refusal = refusalOf(error);
    }
  }
}
