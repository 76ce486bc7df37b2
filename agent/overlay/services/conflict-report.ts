/**
 * Reports unrelated containers under one name to the doctor and the log.
 *
 * It reads only the replicated records, because the endpoints that were restored from disk may have moved.
 */
import { nameConflicts } from './name-conflicts.ts';
import type { ConflictSources, NameConflict } from './name-conflicts.ts';
import { TABLE } from '../../../proto/state/interface.ts';
import type { StateChange } from '../../../proto/state/interface.ts';
import { everySeconds } from '../../platform/base/beat.ts';
import { monotonicMs } from '../../platform/base/clock.ts';
import { FindingLog, limited } from '../../platform/base/findings/finding.ts';
import type { Finding } from '../../platform/base/findings/finding.ts';
import type { Log } from '../../platform/base/log.ts';
import { unwatchAll } from '../../platform/base/signal.ts';
import type { Unwatch, Watchable } from '../../platform/base/signal.ts';
import type { Feature } from '../../platform/feature/feature.ts';
import { conflictFindings } from './conflict-findings.ts';
import type { AttachedNetwork } from './known-services.ts';

export interface ConflictReportOptions extends ConflictSources {
  /** The networks that this host is attached to. */
  readonly networks: () => readonly AttachedNetwork[];
  readonly networksChanged: Watchable;
  readonly namesChanged: Watchable;
  readonly records: Watchable<readonly StateChange[]>;
  /** Whether a client of this host has connected to the virtual IP of a name. */
  readonly isUsed: (network: AttachedNetwork, name: string) => boolean;
  readonly log: Log;
}

const UPDATE_SECONDS = 2;
/** The records of a container that moves overlap for a moment, so the log waits for this long. */
export const LOG_AFTER_MS = 5_000;

interface Seen {
  readonly network: AttachedNetwork;
  readonly conflict: NameConflict;
  readonly sinceMs: number;
}

export class ConflictReport implements Feature {
  readonly #options: ConflictReportOptions;
  readonly #log: FindingLog;
  readonly #unwatch: Unwatch;
  #seen: ReadonlyMap<string, Seen> = new Map();
  #isOutdated = true;

  constructor(options: ConflictReportOptions) {
    const markOutdated = (): void => void (this.#isOutdated = true);
    this.#options = options;
    this.#log = new FindingLog(options.log);
    this.#unwatch = unwatchAll(
      options.networksChanged.watch(markOutdated),
      options.namesChanged.watch(markOutdated),
      options.records.watch((changes) => {
        if (changes.some(({ table }) => table === TABLE.policyNames)) markOutdated();
      }),
      everySeconds(UPDATE_SECONDS, () => this.update(monotonicMs())),
    );
  }

  findings(): Finding[] {
    return this.#findingsOf([...this.#read(monotonicMs()).values()]);
  }

  /** Logs the conflicts that have lasted. */
  update(now: number): void {
    if (this.#isOutdated) this.#seen = this.#read(now);
    this.#isOutdated = false;
    const lasting = [...this.#seen.values()].filter(({ sinceMs }) => now - sinceMs >= LOG_AFTER_MS);
    this.#log.replace(this.#findingsOf(lasting));
  }

  close(): void {
    this.#unwatch();
  }

  #read(now: number): Map<string, Seen> {
    const seen = new Map<string, Seen>();
    for (const network of this.#options.networks()) {
      for (const conflict of nameConflicts(this.#options, network.vni)) {
        const key = JSON.stringify([network.vni, conflict.kind, conflict.names]);
        seen.set(key, { network, conflict, sinceMs: this.#seen.get(key)?.sinceMs ?? now });
      }
    }
    return seen;
  }

  #findingsOf(seen: readonly Seen[]): Finding[] {
    const networks = new Set(seen.map(({ network }) => network));
    const findings = [...networks].flatMap((network) =>
      conflictFindings(
        network.name,
        seen.flatMap((each) => (each.network === network ? each.conflict : [])),
        (name) => this.#options.isUsed(network, name),
      ),
    );
    return limited(findings);
  }
}
