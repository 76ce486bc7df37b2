/**
 * Keeps the last different version of each network's stored rules, for `policy show --previous`. Each host
 * has the version that it saw, whichever host or release made the change.
 */
import type { RuleSet } from '../../../proto/policy/rule-set-record.ts';
import { revisionOf } from '../../../proto/policy/rule-set-record.ts';
import type { Log } from '../../platform/base/log.ts';
import { StateFile } from '../../platform/store/state-file.ts';
import { PREVIOUS_RULES_FILE } from './rule-files.ts';

export class PreviousRules {
  readonly #file: StateFile<readonly RuleSet[]>;
  readonly #previous: Map<string, RuleSet>;
  #current: readonly RuleSet[];

  constructor(stateDir: string, current: readonly RuleSet[], log: Log) {
    this.#file = new StateFile(stateDir, PREVIOUS_RULES_FILE, log);
    this.#previous = new Map(this.#file.read().map((set) => [set.network, set]));
    this.#current = current;
  }

  get(network: string): RuleSet | undefined {
    return this.#previous.get(network);
  }

  /** Call with the sets of all networks, after they were stored. */
  follow(sets: readonly RuleSet[]): void {
    const next = new Map(sets.map((set) => [set.network, set]));
    const replaced = this.#current.filter(({ network, entries }) => {
      const now = next.get(network)?.entries ?? entries;
      return now !== entries && revisionOf(now) !== revisionOf(entries);
    });
    // A network has no set after this host has forgotten it, or has given its rules up to join a cluster.
    const forgotten = this.#current.filter(({ network }) => !next.has(network));
    this.#current = sets;
    for (const set of replaced) this.#previous.set(set.network, set);
    const deleted = forgotten.filter(({ network }) => this.#previous.delete(network));
    if (replaced.length + deleted.length > 0) this.#file.write([...this.#previous.values()]);
  }
}
