/**
 * Keeps the stored rules of all networks (proto/policy/rule-store.ts) in the state directory, and in step
 * with other hosts.
 *
 * The definition of each network has a mark with the time of its latest rules. A host can therefore tell
 * missing rules from none. Every host with later rules corrects the mark, so it is right again after a
 * crash.
 */
import { isDeepStrictEqual } from 'node:util';
import { rulesMarkOf } from '../../../proto/networks/change-times.ts';
import type { RulesMark } from '../../../proto/networks/change-times.ts';
import type { RuleSet } from '../../../proto/policy/rule-set-record.ts';
import { RuleStore } from '../../../proto/policy/rule-store.ts';
import type { KnownSet, LastUses } from '../../../proto/policy/rule-store.ts';
import { POLICY_LABELS, quote } from '../../../proto/policy/rules.ts';
import { TABLE } from '../../../proto/state/interface.ts';
import type { StateNode } from '../../../proto/state/interface.ts';
import { monotonicMs } from '../../platform/base/clock.ts';
import { OverlaydError } from '../../platform/base/errors.ts';
import { limited } from '../../platform/base/findings/finding.ts';
import type { Finding } from '../../platform/base/findings/finding.ts';
import type { Log } from '../../platform/base/log.ts';
import { Signal, unwatchAll } from '../../platform/base/signal.ts';
import type { Unwatch } from '../../platform/base/signal.ts';
import { StateFile } from '../../platform/store/state-file.ts';
import type { Gossip } from '../../cluster/gossip/gossip.ts';
import type { NetworkDefinitions } from '../networks/definitions/definitions.ts';
import { RecordTimer } from '../networks/record-timer.ts';
import { ignoredRulesFinding } from './missing-mode.ts';
import { PreviousRules } from './previous-rules.ts';
import { RULES_FILE } from './rule-files.ts';

export interface KeptRulesOptions {
  readonly self: string;
  readonly stateDir: string;
  readonly state: StateNode;
  readonly changed: Pick<Gossip['changed'], 'clusterRecords' | 'members'>;
  readonly definitions: Pick<
    NetworkDefinitions,
    'all' | 'removalsOf' | 'resolution' | 'resolved' | 'markRules'
  >;
  readonly log: Log;
}

export type RuleChange = Omit<RuleSet, 'atMs' | 'by'>;

/** The records that hold rules, or that decide which hosts announce them and for how long. */
const RELEVANT: ReadonlySet<number> = new Set([
  TABLE.storedRules,
  TABLE.vtep,
  TABLE.network,
  TABLE.networkGone,
]);

export class KeptRules {
  readonly changed = new Signal();
  readonly #store: RuleStore;
  readonly #previous: PreviousRules;
  readonly #timer: RecordTimer<readonly RuleSet[]>;
  readonly #definitions: KeptRulesOptions['definitions'];
  /** By the name of the network. */
  #marks = new Map<string, RulesMark>();
  readonly #unwatch: Unwatch;

  /** Throws OverlaydError. */
  constructor({ self, stateDir, state, changed, definitions, log }: KeptRulesOptions) {
    const file = new StateFile(stateDir, RULES_FILE, log);
    const saved = file.read();
    this.#previous = new PreviousRules(stateDir, saved, log);
    this.#store = new RuleStore(monotonicMs(), {
      self,
      state,
      wall: () => state.clock.read(),
      saved,
      lastUses: () => lastUses(definitions),
      isStored: () => this.#timer.isStored,
      keep: (sets, timing) => {
        this.#timer.keep(sets, timing);
        this.#previous.follow(sets);
      },
      onChange: () => this.changed.emit(),
    });
    this.#definitions = definitions;
    this.#readMarks();
    const afterStep = (): void => definitions.markRules((name) => this.#ownMark(name));
    this.#timer = new RecordTimer({ protocol: this.#store, file, subject: 'policy rules', afterStep, log });
    this.#timer.stepSoon();
    this.#unwatch = unwatchAll(
      definitions.resolved.watch(() => this.#readMarks()),
      changed.members.watch(() => this.#timer.stepSoon()),
      changed.clusterRecords.watch((changes) => {
        if (changes.some(({ table }) => RELEVANT.has(table))) this.#timer.stepSoon();
      }),
    );
  }

  /** `network` is a name. The set has no entries after its rules were removed. */
  get(network: string): KnownSet | undefined {
    return this.#store.get(network);
  }

  /** The last version with other entries that this host has had. */
  previous(network: string): RuleSet | undefined {
    return this.#previous.get(network);
  }

  /**
   * Compares this host's rules for a network with the mark. `missing`: the network has rules, and this host
   * has none. `outdated`: this host has older ones. `unmarked`: the network's labels have no room for a mark.
   */
  gapOf(network: string): 'missing' | 'outdated' | 'unmarked' | undefined {
    const [own, mark] = [this.#ownMark(network), this.#marks.get(network)];
    if (mark === undefined) return own?.hasRules === true ? 'unmarked' : undefined;
    if (own !== undefined && own.atMs >= mark.atMs) return undefined;
    if (own?.hasRules === true) return 'outdated';
    return mark.hasRules ? 'missing' : undefined;
  }

  /** Call before the rules are shown for editing. Throws OverlaydError. */
  refuseMissing(network: string): void {
    if (this.gapOf(network) === 'missing') this.refuseGap(network);
  }

  /** Throws OverlaydError unless this host has the latest rules that it knows of. */
  refuseGap(network: string): void {
    const gap = this.gapOf(network);
    if (gap !== 'missing' && gap !== 'outdated') return;
    const { what, cure } = gapFinding(network, gap);
    throw new OverlaydError('OVL_RULES_MISSING', what, { hint: cure });
  }

  findings(): Finding[] {
    const gaps = Array.from(this.#marks.keys(), (name) => [name, this.gapOf(name)] as const);
    const networks = this.#definitions.all();
    return limited([
      ...gaps.flatMap(([name, gap]) =>
        gap === 'missing' || gap === 'outdated' ? gapFinding(name, gap) : [],
      ),
      ...networks.flatMap(({ name }) => parseFindings(this.get(name))),
      ...networks.flatMap((network) => ignoredRulesFinding(network, this.get(network.name)?.entries ?? [])),
    ]);
  }

  /** The networks whose rules, or their removal, no host announces. */
  unannounced(): string[] {
    return this.#store.unannounced();
  }

  /** Applies the records that have arrived, without the usual delay. */
  refresh(): void {
    this.#timer.step();
  }

  /** Throws OverlaydError if the cluster has no room for the change. */
  checkRoom(change: RuleChange): void {
    if (this.#store.hasRoomFor(change)) return;
    throw new OverlaydError(
      'OVL_RULES_MAX',
      'the stored rules of all networks together are limited to 3 MB',
      {
        hint: 'Remove the rules or the networks that you no longer need.',
      },
    );
  }

  /** Throws OverlaydError, and then changes nothing. */
  change(change: RuleChange): void {
    this.checkRoom(change);
    this.#store.change(monotonicMs(), change, this.#marks.get(change.network)?.atMs);
    this.#timer.afterCommand();
  }

  /** Call when a cluster admits this host. Throws OverlaydError. */
  yieldTo(isShared: (network: string) => boolean): void {
    this.#store.yieldTo(monotonicMs(), isShared);
    this.#timer.afterCommand();
  }

  close(): void {
    this.#unwatch();
    this.#timer.close();
  }

  #ownMark(network: string): RulesMark | undefined {
    const set = this.get(network);
    return set && { atMs: set.atMs, hasRules: set.entries.length > 0 };
  }

  #readMarks(): void {
    const missing = (): string[] => [...this.#marks.keys()].filter((name) => this.gapOf(name) === 'missing');
    const before = missing();
    const { networks, apart } = this.#definitions.resolution;
    this.#marks = new Map();
    for (const { value, made } of [...networks, ...apart]) {
      const mark = rulesMarkOf(made?.made.labels ?? {});
      if (mark && mark.atMs > (this.#marks.get(value.name)?.atMs ?? -1)) this.#marks.set(value.name, mark);
    }
    if (!isDeepStrictEqual(before, missing())) this.changed.emit();
  }
}

/** `policy apply` replaces all stored rules, so an edit must start from the present ones. */
export function editStoredRules(network: string): string {
  return `To change the stored rules, run "overlayd policy show ${network} > FILE", edit the file, and run "overlayd policy apply ${network} FILE".`;
}

function gapFinding(network: string, gap: 'missing' | 'outdated'): Finding & { readonly cure: string } {
  return {
    check: 'policy',
    severity: gap === 'missing' ? 'error' : 'warn',
    what:
      gap === 'missing'
        ? `this host lacks the stored rules of network "${network}", so an enforcing policy mode keeps its containers here closed`
        : `this host has an outdated version of the stored rules of network "${network}", which stays in force`,
    cure: `The rules arrive when a host that has them is reachable. If none has them, store them again with "overlayd policy apply ${network} FILE --all". If the network needs none, "overlayd policy rm ${network}" removes them on all hosts, which opens the containers that only they restricted.`,
  };
}

function parseFindings(set: KnownSet | undefined): Finding[] {
  if (set === undefined) return [];
  return Array.from(set.rules.errors, ([name, { list, message }]) => ({
    check: 'policy',
    severity: 'error',
    what: `this host cannot parse the stored ${POLICY_LABELS[list]} of ${quote(name)} on network "${set.network}", so that entry allows nothing here: ${message}`,
    cure: `Upgrade overlayd on this host to the version of "${set.by}", or remove the rule. ${editStoredRules(set.network)}`,
  }));
}

function lastUses(definitions: KeptRulesOptions['definitions']): LastUses {
  const existing = new Set(definitions.all().map(({ name }) => name));
  const lastRemovalMs = (name: string): number =>
    definitions.removalsOf(name).reduce((latest, { atMs }) => Math.max(latest, atMs), 0);
  return { get: (name) => (existing.has(name) ? Infinity : lastRemovalMs(name)) };
}
