/** Keeps names and services over a restart: restores them from the file, and keeps the file up to date. */
import { TABLE } from '../../proto/state/interface.ts';
import type { StateChange } from '../../proto/state/interface.ts';
import type { ServiceName } from '../../proto/services/stable-addresses.ts';
import { isEndpointChange } from '../../proto/view/alias-records.ts';
import { everySeconds } from '../base/beat.ts';
import { monotonicMs } from '../base/clock.ts';
import type { Log } from '../base/log.ts';
import type { Feature } from '../feature/feature.ts';
import { NamesFile } from './names-file.ts';
import { RestoredView } from './restored-view.ts';
import type { RestoredViewOptions } from './restored-view.ts';

export interface NamesCacheOptions extends Omit<RestoredViewOptions, 'restored'> {
  readonly stateDir: string;
  /** The networks that this host is attached to or reads. */
  readonly vnis: () => readonly number[];
  readonly servicesOf: (vni: number) => ServiceName[];
  /** Called when remembered endpoints were dropped or marked as down. */
  readonly onChange: () => void;
  readonly log: Log;
}

/** After a write, the next one waits this many times its duration, which limits the cost in large clusters. */
const REST = 100;

export class NamesCache implements Feature {
  readonly view: RestoredView;
  readonly #parts: NamesCacheOptions;
  readonly #file: NamesFile;
  readonly #stopUpdates: () => void;
  #isDirty = false;
  #restUntilMs = 0;

  constructor(parts: NamesCacheOptions) {
    this.#parts = parts;
    this.#file = new NamesFile(parts.stateDir, parts.log);
    this.view = new RestoredView(monotonicMs(), { ...parts, restored: this.#file.restored });
    this.#stopUpdates = everySeconds(1, () => this.#update());
  }

  /** The services that had a virtual IP in the last run. */
  restoredServices(vni: number): readonly ServiceName[] {
    return this.#file.restored.find((network) => network.vni === vni)?.services ?? [];
  }

  handleChanges(changes: readonly StateChange[]): void {
    this.#isDirty ||= changes.some((change) => isEndpointChange(change) || change.table === TABLE.interest);
  }

  close(): void {
    this.#stopUpdates();
    if (this.#isDirty) this.#write();
  }

  #update(): void {
    if (this.view.update(monotonicMs())) {
      this.#isDirty = true;
      this.#parts.onChange();
    }
    if (this.#isDirty && monotonicMs() >= this.#restUntilMs) this.#write();
  }

  #write(): void {
    const { self, vnis, servicesOf } = this.#parts;
    const began = monotonicMs();
    this.#isDirty = false;
    this.#file.write(
      vnis().map((vni) => ({
        vni,
        endpoints: [...this.view.winners(vni)].filter(({ owner, name }) => owner !== self && name !== ''),
        services: servicesOf(vni),
      })),
    );
    const now = monotonicMs();
    this.#restUntilMs = now + REST * (now - began);
  }
}
