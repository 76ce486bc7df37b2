/**
 * `overlayd policy show`, `apply` and `rm`. They are beside the flow log, because a change reports the logged
 * flows that it denies, and remembers them for `suggest`.
 */
import { isDeepStrictEqual } from 'node:util';
import type { ResolvedNetwork } from '../../../proto/networks/resolve.ts';
import { RULES_MAX } from '../../../proto/policy/rules.ts';
import { NO_STORED_RULES, StoredRules } from '../../../proto/policy/stored-rules.ts';
import type { RuleEntry } from '../../../proto/policy/stored-rules.ts';
import { OverlaydError } from '../../platform/base/errors.ts';
import { listed } from '../../platform/base/limits.ts';
import type { Log } from '../../platform/base/log.ts';
import { definitionOf } from '../../overlay/networks/definitions.ts';
import type { NetworkDefinitions } from '../../overlay/networks/definitions.ts';
import { optionOf } from '../../overlay/networks/options.ts';
import type { ModeChange } from '../../overlay/policy/mode-change.ts';
import type { KeptRules } from '../../overlay/policy/rule-store.ts';
import { DIRECTIONS } from './drafts.ts';
import { entryJson } from './entries.ts';
import { FlowJudge, sideOf } from './judge.ts';
import { paced } from './merge.ts';
import { changesOf, nextDeclined, validEntries } from './rule-changes.ts';
import type { ContainerPolicy, Flow, RulesChange, RulesRequest, RuleSetJson } from './schemas.ts';
import { suggest } from './suggest.ts';
import type { NewRule } from './suggest.ts';

/** The logged flows and the running containers of one network. */
export interface Evidence extends Pick<RulesChange, 'missing'> {
  readonly flows: readonly Flow[];
  readonly containers: readonly ContainerPolicy[];
}

export interface RuleCommandsOptions {
  readonly definitions: Pick<NetworkDefinitions, 'known' | 'resolve' | 'refresh'>;
  readonly rules: Pick<KeptRules, 'get' | 'refresh' | 'checkRoom' | 'change' | 'gapOf' | 'refuseMissing'>;
  readonly modeChanges: Pick<ModeChange, 'checkStoredRules' | 'confirmRules'>;
  readonly evidenceOf: (network: string) => Promise<Evidence>;
  readonly log: Log;
}

export class RuleCommands {
  readonly #options: RuleCommandsOptions;

  constructor(options: RuleCommandsOptions) {
    this.#options = options;
  }

  /** Throws OverlaydError. */
  show(nameOrId: string): RuleSetJson {
    const { name: network } = this.#find(nameOrId);
    this.#options.rules.refuseMissing(network);
    const set = this.#options.rules.get(network);
    return {
      network,
      entries: set?.entries.map(entryJson) ?? [],
      declined: set?.declined.map(entryJson) ?? [],
      ...(set && { changedAt: new Date(set.atMs).toISOString(), changedBy: set.by }),
    };
  }

  /** Rejects with OverlaydError, and then changes nothing. */
  async apply(
    nameOrId: string,
    { entries: given, reviewed, dryRun = false }: RulesRequest,
  ): Promise<RulesChange> {
    const { definitions, modeChanges } = this.#options;
    const entries = validEntries(given);
    definitions.refresh();
    const network = definitions.known(nameOrId);
    refuseConfigured(network);
    if (entries.length > 0) modeChanges.checkStoredRules(network);
    const { name } = network.value;
    const evidence = await this.#options.evidenceOf(name);
    const leftOut = await this.#leftOut(name, entries, evidence, reviewed);
    return this.#change({ name, network, entries, evidence, leftOut, dryRun });
  }

  /** Also forgets the declined rules. Rejects with OverlaydError. */
  async remove(nameOrId: string, dryRun: boolean): Promise<RulesChange> {
    const { name, network } = this.#find(nameOrId);
    const evidence = network
      ? await this.#options.evidenceOf(name)
      : { flows: [], containers: [], missing: [] };
    return this.#change({ name, network, entries: [], evidence, leftOut: undefined, dryRun });
  }

  /**
   * The rules of a removed network wait for the next one of its name, so they can still be shown and removed.
   */
  #find(nameOrId: string): { readonly name: string; readonly network: ResolvedNetwork | undefined } {
    const { definitions, rules } = this.#options;
    const isRemoved = definitions.resolve(nameOrId) === undefined && rules.get(nameOrId) !== undefined;
    const network = isRemoved ? undefined : definitions.known(nameOrId);
    return { name: network?.value.name ?? nameOrId, network };
  }

  async #change(change: {
    readonly name: string;
    readonly network: ResolvedNetwork | undefined;
    readonly entries: readonly RuleEntry[];
    readonly evidence: Evidence;
    readonly leftOut: readonly NewRule[] | undefined;
    readonly dryRun: boolean;
  }): Promise<RulesChange> {
    const { rules, modeChanges, log } = this.#options;
    const { name, network, entries, evidence, leftOut, dryRun } = change;
    const mode = network === undefined ? 'off' : optionOf(definitionOf(network), 'policy');
    const next = this.#judgeWith(name, new StoredRules(entries), evidence);
    const present = this.#judgeWith(name, this.#storedOf(name), evidence);
    const denied = await deniedFlows(name, mode, evidence.flows, next, present);

    rules.refresh();
    const { entries: before = [], declined: earlier = [] } = rules.get(name) ?? {};
    const changes = changesOf(before, entries);
    const declined = leftOut === undefined ? [] : nextDeclined(earlier, changes, leftOut);
    // An unchanged set is written too, so that it wins against an earlier change which has not arrived yet.
    if (dryRun) rules.checkRoom({ network: name, entries, declined });
    else rules.change({ network: name, entries, declined });
    if (!dryRun && changes.length > 0)
      log.info({ network: name }, 'the stored rules of a network were changed');
    const unconfirmed = dryRun || network === undefined ? [] : await modeChanges.confirmRules(network);

    const warnings = entries.length === 0 ? [] : warningsOf(name, mode, entries, evidence.containers, next);
    if (!dryRun && rules.gapOf(name) === 'unmarked')
      warnings.push(
        `the labels of network "${name}" leave no room to record that it has rules, so a host that lacks them leaves its containers open. To prevent that, create the network again with fewer labels.`,
      );
    const winner = rules.get(name);
    if (!dryRun && winner && !isDeepStrictEqual(winner.entries.map(entryJson), entries.map(entryJson)))
      warnings.push(
        `a later change on ${winner.by} has replaced these rules. See "overlayd policy show ${name}".`,
      );
    else if (unconfirmed.length > 0)
      warnings.push(
        `the change is stored, but ${listed(unconfirmed)} did not confirm it. A host applies it when it is reachable. Repeat this command to check.`,
      );
    return { network: name, mode, dryRun, changes, denied, unconfirmed, warnings, missing: evidence.missing };
  }

  /**
   * The rules that `suggest` would add to these entries for the flows that the user has reviewed. Without a
   * period, these are all logged flows of the containers for which the entries have a list.
   */
  async #leftOut(
    network: string,
    entries: readonly RuleEntry[],
    evidence: Evidence,
    reviewed: RulesRequest['reviewed'],
  ): Promise<readonly NewRule[]> {
    if (reviewed === 'none') return [];
    const isReviewed = ({ first, last }: Flow): boolean =>
      reviewed === undefined ||
      (Date.parse(first) <= Date.parse(reviewed.last) && Date.parse(last) >= Date.parse(reviewed.first));
    const storedOf = (name: string): StoredRules => this.#storedOf(name);
    // The other flows still show which Compose projects share a name.
    const flows = evidence.flows.map((flow) => (isReviewed(flow) ? flow : { ...flow, answered: 0 }));
    const { added } = await suggest({ ...evidence, network, flows, entries, storedOf, withEgress: false });
    if (reviewed !== undefined) return added;
    const stored = new StoredRules(entries);
    return added.filter(({ name, direction }) => stored.rulesOf(name.toLowerCase(), direction));
  }

  #storedOf(network: string): StoredRules {
    return this.#options.rules.get(network)?.rules ?? NO_STORED_RULES;
  }

  #judgeWith(network: string, stored: StoredRules, { containers }: Evidence): FlowJudge {
    return new FlowJudge(containers, (name) => (name === network ? stored : this.#storedOf(name)));
  }
}

function refuseConfigured({ value: { name }, made, definers }: ResolvedNetwork): void {
  if (made !== undefined && definers.length === 0) return;
  throw new OverlaydError(
    'OVL_NETWORK_CONFIGURED',
    `network "${name}" is defined in the configuration of ${definers.join(', ')}, so it cannot have a policy`,
    { hint: 'Use a network created with "overlayd networks create" or "docker network create".' },
  );
}

/** The flows that the present rules allow come first. */
async function deniedFlows(
  network: string,
  mode: string,
  flows: readonly Flow[],
  next: FlowJudge,
  present: FlowJudge,
): Promise<RulesChange['denied']> {
  const denied: RulesChange['denied'] = [];
  for await (const flow of paced(flows)) {
    const sides = DIRECTIONS.filter((direction) => sideOf(flow, direction)[0].network === network);
    const direction = sides.find((each) => next.refuses(flow, each, mode));
    if (direction === undefined) continue;
    denied.push({ flow, direction, isAllowedNow: !sides.some((each) => present.refuses(flow, each, mode)) });
  }
  return denied.sort((a, b) => Number(b.isAllowedNow) - Number(a.isAllowedNow));
}

function warningsOf(
  network: string,
  mode: string,
  entries: readonly RuleEntry[],
  all: readonly ContainerPolicy[],
  judge: FlowJudge,
): string[] {
  const containers = all.filter(({ runtime }) => runtime !== 'kubernetes');
  const used = new Set(containers.flatMap((each) => judge.listsOf(each).entries));
  const unused = entries.map(({ name }) => name).filter((name) => !used.has(name));
  const full = containers.filter((each) =>
    DIRECTIONS.some((direction) => judge.listsOf(each)[direction]?.some(({ isSurplus }) => isSurplus)),
  );
  const warnings = [
    mode === 'off' &&
      `network "${network}" has the policy mode off, so it ignores the rules. Run "overlayd networks update ${network} --policy audit".`,
    unused.length > 0 && `no running container has the policy name ${listed(unused)}.`,
    containers.length < all.length &&
      'stored rules do not apply to Kubernetes pods, which keep to NetworkPolicy.',
    full.length > 0 &&
      `${listed(full.map(({ name }) => name))} would have more than ${RULES_MAX} rules, and the last stored ones match nothing.`,
  ];
  return warnings.filter((warning) => warning !== false);
}
