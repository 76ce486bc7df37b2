/**
 * Turns the changes of networks into requests, in an order in which no container is ever more open than it
 * was before or will be afterwards. Each request is atomic, so that also holds for an interrupted run, and
 * the next run finds the rest by comparing again.
 */
import { valueLevel } from '../../proto/networks/options.ts';
import { revisionOf } from '../../proto/policy/rule-set-record.ts';
import type { RuleEntry } from '../../proto/policy/stored-rules.ts';
import {
  NETWORK_OPTIONS,
  UPDATABLE_KEYS,
  modeOfUpdate,
  optionOf,
  updateValueOf,
} from '../overlay/networks/options.ts';
import type { NetworkUpdate, OptionKey } from '../overlay/networks/options.ts';
import { COMMAND_PORTS_MAX } from '../overlay/ports/api.ts';
import type { ServicePorts } from '../overlay/ports/api.ts';
import { changesOf } from '../inspect/flows/rule-changes.ts';
import type { NetworkCreation } from '../commands/definitions-api.ts';
import type { Change } from './compare.ts';
import type { NetworkState, OptionValue, ServicePort } from './model.ts';
import { rulesDuring } from './rule-bridge.ts';
import type { Policy } from './rule-bridge.ts';

/** All networks finish a phase before the next one begins, because routing connects them. */
const PHASES = ['removal', 'closing', 'encryption', 'policy', 'creation', 'opening', 'publishing'] as const;
type Phase = (typeof PHASES)[number];

interface PortBatch {
  readonly service: string;
  readonly ports: ServicePorts;
}

type Request =
  | { readonly kind: 'remove' }
  | { readonly kind: 'create'; readonly creation: NetworkCreation }
  | { readonly kind: 'update'; readonly update: NetworkUpdate }
  | ({ readonly kind: 'publish' | 'unpublish' } & PortBatch)
  | {
      readonly kind: 'rules';
      readonly entries: readonly RuleEntry[];
      /** That of the rules which the request replaces. */
      readonly revision: string;
      readonly isBridge: boolean;
    };

export interface Target {
  readonly network: string;
  /** The ID, so that no request reaches a later network of the name. A new network has only its name. */
  readonly reference: string;
}

export type Step = Request & Target & { readonly phase: Phase };

/** A network with its change. A new one has the state that it will have after its creation. */
export interface Transition extends Target {
  readonly before: NetworkState;
  readonly change: Change;
  readonly creation?: NetworkCreation;
}

export function orderSteps(removals: readonly Target[], transitions: readonly Transition[]): Step[] {
  const steps = [
    ...removals.map((target): Step => ({ ...target, kind: 'remove', phase: 'removal' })),
    ...transitions.toSorted((a, b) => openChoices(a) - openChoices(b)).flatMap(stepsOf),
  ];

  return steps.sort((a, b) => PHASES.indexOf(a.phase) - PHASES.indexOf(b.phase));
}

/** overlayd must not choose a subnet or a VNI that the file names for a later network. */
function openChoices({ creation }: Transition): number {
  if (creation === undefined) return 0;

  const { subnets = [], vni } = creation.network;
  return 2 * Number(subnets.length === 0) + Number(vni === undefined);
}

function stepsOf(transition: Transition): Step[] {
  const { network, reference, change, creation } = transition;
  const steps: Step[] = [];
  const add = (phase: Phase, requests: readonly Request[]): void => {
    // A new network needs updates only for what it has inherited, and they must follow its creation.
    const isEarly = creation !== undefined && PHASES.indexOf(phase) < PHASES.indexOf('creation');
    for (const each of requests)
      steps.push({ ...each, network, reference, phase: isEarly ? 'opening' : phase });
  };

  const { closing, other, opening } = optionsByDirection(transition);
  if (pausesRouting(transition)) {
    closing.routed = false;
    opening.routed = true;
  }

  if (creation !== undefined) add('creation', [{ kind: 'create', creation }]);
  add('closing', [...portRequests('unpublish', change.closedPorts), ...updates(closing)]);
  if (change.encrypts) add('encryption', updates({ encrypted: true }));
  add('policy', policyRequests(transition, other));
  add('opening', updates(opening));
  add('publishing', portRequests('publish', change.openedPorts));

  return steps;
}

/**
 * Encrypted networks are routed only to each other. So a network gets new neighbours when it is encrypted,
 * which must wait until these have their new rules.
 */
export function pausesRouting({ before, change }: Transition): boolean {
  return change.encrypts && optionOf(before.settings, 'routed') && change.options.routed !== false;
}

/** Sorts the changed options, except the policy mode, by what they do. The table of options tells that. */
function optionsByDirection({
  before,
  change,
}: Transition): Record<'closing' | 'other' | 'opening', NetworkUpdate> {
  const sorted = { closing: {}, other: {}, opening: {} };

  for (const key of UPDATABLE_KEYS) {
    const value = change.options[key];
    if (value === undefined || key === 'policy') continue;

    const rise = openness(key, value) - openness(key, updateValueOf(before.settings, key));
    const direction = rise === 0 ? 'other' : rise < 0 ? 'closing' : 'opening';
    Object.assign(sorted[direction], { [key]: value });
  }

  return sorted;
}

/** The default has 0. So has any list, because a change of it both closes and opens paths. */
function openness(key: OptionKey, value: OptionValue): number {
  const { values, protection, isList } = NETWORK_OPTIONS[key];
  const opening = values.filter(({ opens }) => opens).findIndex((choice) => choice.value === value);
  if (opening >= 0) return opening + 1;

  return protection === undefined || isList ? 0 : -valueLevel(key, `${value}`);
}

export function policiesOf({ before, change }: Transition): Record<'before' | 'after', Policy> {
  const mode = optionOf(before.settings, 'policy');
  const { policy = mode } = change.options as NetworkUpdate;
  return {
    before: { mode, entries: before.entries },
    after: { mode: modeOfUpdate(policy), entries: change.entries },
  };
}

/** The `other` options change while the stricter of the two modes applies. */
function policyRequests(transition: Transition, other: NetworkUpdate): Request[] {
  const { before, after } = policiesOf(transition);
  const rise = valueLevel('policy', after.mode) - valueLevel('policy', before.mode);
  const during = rulesDuring(before, after, other.egressVia !== undefined);

  const requests: Request[] = [];
  let stored = before.entries;
  const store = (entries: readonly RuleEntry[]): void => {
    if (changesOf(stored, entries).length === 0) return;

    const isBridge = changesOf(entries, after.entries).length > 0;
    requests.push({ kind: 'rules', entries, revision: revisionOf(stored), isBridge });
    stored = entries;
  };

  const { policy } = transition.change.options as NetworkUpdate;
  const modeUpdates = policy === undefined ? [] : updates({ policy });

  store(during);
  if (rise >= 0) requests.push(...modeUpdates);
  requests.push(...updates(other));
  if (rise < 0) requests.push(...modeUpdates);
  store(after.entries);

  return requests;
}

function updates(update: NetworkUpdate): Request[] {
  return Object.keys(update).length === 0 ? [] : [{ kind: 'update', update }];
}

function portRequests(kind: 'publish' | 'unpublish', all: readonly ServicePort[]): Request[] {
  return portBatches(all).map((batch) => ({ kind, ...batch }));
}

/** One request takes a limited number of ports of one service. */
export function portBatches(all: readonly ServicePort[]): PortBatch[] {
  const byService = new Map<string, ServicePorts>();
  for (const { name, protocol, hostPort, port } of all)
    byService.getOrInsertComputed(name, () => []).push({ protocol, hostPort, port });

  const batches: PortBatch[] = [];
  for (const [service, ports] of byService)
    for (let first = 0; first < ports.length; first += COMMAND_PORTS_MAX)
      batches.push({ service, ports: ports.slice(first, first + COMMAND_PORTS_MAX) });

  return batches;
}
