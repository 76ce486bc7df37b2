/**
 * Preserves names and virtual IPs across a restart of the daemon: restores them from the state directory, and
 * keeps the file up to date. Services and mesh ports read their endpoints from `view` and watch `changed`.
 */
import { everySeconds } from '../../platform/base/beat.ts';
import { pauseAfterMs } from '../../platform/base/burst.ts';
import { monotonicMs } from '../../platform/base/clock.ts';
import { Hook } from '../../platform/base/hook.ts';
import type { Log } from '../../platform/base/log.ts';
import { Signal, unwatchAll } from '../../platform/base/signal.ts';
import type { Unwatch, Watchable } from '../../platform/base/signal.ts';
import type { Feature } from '../../platform/feature/feature.ts';
import { ChosenView } from './chosen-view.ts';
import type { ChosenViewOptions } from './chosen-view.ts';
import { NO_HOLDERS, NamesFile } from './names-file.ts';
import type { VipHolders } from './names-file.ts';
import { RestoredView } from './restored-view.ts';
import type { RestoredViewOptions } from './restored-view.ts';

export interface NamesCacheOptions
  extends Omit<RestoredViewOptions, 'restored'>, Pick<ChosenViewOptions, 'isDown'> {
  /** Whether the records of all live hosts in a network have arrived. */
  readonly hasAllRecordsIn: (vni: number) => boolean;
  readonly stateDir: string;
  /** Signals changes of the named endpoints in `view`. */
  readonly namesChanged: Watchable;
  /** The networks that this host is attached to or reads. */
  readonly vnis: () => readonly number[];
  readonly log: Log;
}

/** The pause after a write is this multiple of the time for encoding, which is long in large clusters. */
const PAUSE_FACTOR = 100;

export class NamesCache implements Feature {
  readonly view: ChosenView;
  /** Asks a host for its stopped containers. */
  readonly stoppedOn = new Hook<ChosenViewOptions['stoppedOn']>();
  readonly #restored: RestoredView;
  readonly #changed = new Signal();
  /**
   * Signals changes of the named endpoints in `view`, replicated or restored. A new MAC without a name is no
   * such change.
   */
  readonly changed: Watchable = this.#changed;
  readonly #options: NamesCacheOptions;
  readonly #file: NamesFile;
  readonly #unwatch: Unwatch;
  readonly #restoredHolders: Map<number, VipHolders>;
  #vipHolders: ReadonlyMap<number, VipHolders>;
  #isDirty = false;
  #pauseUntilMs = 0;

  constructor(options: NamesCacheOptions) {
    this.#options = options;
    this.#file = new NamesFile(options.stateDir, options.log);
    const { restored } = this.#file;
    this.#restored = new RestoredView(monotonicMs(), { ...options, restored });
    this.view = new ChosenView({
      ...options,
      view: this.#restored,
      restored: this.#file.choices,
      now: monotonicMs,
      isComplete: (vni) => options.hasAllRecordsIn(vni) && !this.isAwaitingRecords,
      // A running container is missing from the answer, so its record must have arrived.
      stoppedOn: async (vni, host) =>
        host === options.self || options.hasRecordsOf(vni, host)
          ? this.stoppedOn.value?.(vni, host)
          : undefined,
    });
    this.#vipHolders = new Map(restored.map(({ vni, held, services }) => [vni, { held, services }]));
    this.#restoredHolders = new Map(this.#vipHolders);
    this.#unwatch = unwatchAll(
      options.namesChanged.watch(() => this.#markChanged()),
      everySeconds(1, () => this.#update()),
    );
  }

  /** Whether the records of a host that had endpoints before the restart are still missing. */
  get isAwaitingRecords(): boolean {
    return this.#restored.isAwaitingRecords;
  }

  /** The names that held a virtual IP before the daemon restarted. They are outdated at a second call. */
  restoredVipHolders(vni: number): VipHolders {
    const holders = this.#restoredHolders.get(vni) ?? NO_HOLDERS;
    this.#restoredHolders.delete(vni);
    return holders;
  }

  /** Stores the names that hold a virtual IP, by VNI. */
  saveVipHolders(holders: ReadonlyMap<number, VipHolders>): void {
    this.#vipHolders = holders;
    this.#isDirty = true;
  }

  close(): void {
    this.#unwatch();
    if (this.#isDirty) this.#write();
  }

  #markChanged(): void {
    this.#isDirty = true;
    this.view.markOutdated();
    this.#changed.emit();
  }

  #update(): void {
    if (this.#restored.update(monotonicMs())) this.#markChanged();
    if (this.view.update()) this.#markChanged();
    if (this.#isDirty && monotonicMs() >= this.#pauseUntilMs) this.#write();
  }

  #write(): void {
    const { self, vnis } = this.#options;
    const began = monotonicMs();
    this.#isDirty = false;
    this.#file.write(
      vnis().map((vni) => ({
        vni,
        endpoints: [...this.#restored.winners(vni)].filter(
          ({ owner, name }) => owner !== self && name !== '',
        ),
        ...(this.#vipHolders.get(vni) ?? NO_HOLDERS),
      })),
      this.view.stored(),
    );
    const now = monotonicMs();
    this.#pauseUntilMs = now + pauseAfterMs(now - began, PAUSE_FACTOR);
  }
}
