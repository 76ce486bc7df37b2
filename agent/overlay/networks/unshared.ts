/**
 * Reports the networks, removals, rules and ports that this worker has, but no administrator. They reached
 * only workers, or are this host's own from before its demotion. A worker announces none of them, so they
 * never spread, and no administrator can withdraw them.
 */
import type { State } from '../../../proto/state/replica/state.ts';
import { everySeconds } from '../../platform/base/beat.ts';
import { monotonicMs } from '../../platform/base/clock.ts';
import type { Finding } from '../../platform/base/finding.ts';
import { listed } from '../../platform/base/limits.ts';
import type { Feature } from '../../platform/feature/feature.ts';
import type { OwnRole } from './own-role.ts';

export interface UnsharedOptions {
  readonly self: string;
  readonly role: Pick<OwnRole, 'isWorker' | 'networks'>;
  readonly state: Pick<State, 'rights' | 'administrators' | 'hasRecordsOfAdministrators'>;
  /** Describes each record that this host has, and that no administrator announces. */
  readonly find: () => readonly string[];
}

const CHECK_SECONDS = 10;
/** An administrator announces a record that lacks copies within 40 seconds (republish-planner.ts). */
const REPORT_AFTER_MS = 60_000;

export class UnsharedRecords implements Feature {
  readonly close = everySeconds(CHECK_SECONDS, () => this.#check());
  readonly #options: UnsharedOptions;
  /** Since when each record has been missing while this host had all records of an administrator. */
  #sinceMs = new Map<string, number>();

  constructor(options: UnsharedOptions) {
    this.#options = options;
  }

  findings(): Finding[] {
    const { self, role, state } = this.#options;
    this.#check();
    const lasting = [...this.#sinceMs].filter(([, sinceMs]) => monotonicMs() - sinceMs >= REPORT_AFTER_MS);
    if (lasting.length === 0) return [];
    const up = state.administrators();
    const down = state.rights.allAdministrators().filter((name) => !up.includes(name));
    const first =
      down.length === 0 ? '' : `Start ${listed(down)}, which may have them. Otherwise join again. `;
    const { networks = 'all' } = role;
    const list =
      networks === 'all' ? '' : networks.length ? ` --networks ${networks.join()}` : ' --no-networks';
    return [
      {
        check: 'roles',
        severity: 'warn',
        what: `this worker has changes that no administrator${down.length === 0 ? '' : ' that is up'} has: ${listed(lasting.map(([what]) => what))}`,
        cure: `${first}To join again, stop the containers on networks that only this host has, and run "overlayd leave --forget" here. Then use a token from "overlayd invite --worker${list} --replace ${self}" on an administrator.`,
      },
    ];
  }

  #check(): void {
    const { role, state, find } = this.#options;
    const found = role.isWorker && state.hasRecordsOfAdministrators() ? find() : [];
    this.#sinceMs = new Map(found.map((what) => [what, this.#sinceMs.get(what) ?? monotonicMs()]));
  }
}
