/**
 * Gives a new network the inherited options of the last removed network with its name, unless the request
 * names them. encryption.ts does the same for encryption.
 */
import {
  rulesMarkOf,
  timeOf,
  withRulesMark,
  withTime,
  withoutLabels,
} from '../../../../proto/networks/change-times.ts';
import { optionObstacle } from '../../../../proto/networks/host-gateway.ts';
import { INHERITED_OPTIONS, RESTORED_OPTIONS } from '../../../../proto/networks/options.ts';
import type { InheritedOption } from '../../../../proto/networks/options.ts';
import { losesOption } from '../../../../proto/networks/protections.ts';
import { labelsFit } from '../../../../proto/state/values/network.ts';
import { OverlaydError } from '../../../platform/base/errors.ts';
import { unmetNeed, unownedGatewayOf } from '../host-gateway.ts';
import type { NetworkSpec } from '../interface.ts';
import {
  NETWORK_OPTIONS,
  defaultText,
  hasPolicyMode,
  isSet,
  optionLabels,
  optionOf,
  optionText,
  storedOptionOf,
} from '../options.ts';
import type { GivenOptions, Labels } from '../options.ts';

/** An option in which a new network differs from its request, or protects less than its predecessor. */
export interface OptionChange {
  readonly key: InheritedOption | 'encrypted';
  /** The value of the removed network. */
  readonly former: string;
  /** The value of the new network. It equals `former` if the option was inherited. */
  readonly value: string;
}

/**
 * Completes the request for a new network. `last` has the labels of the predecessors that were removed last,
 * and `all` those of all known predecessors. Throws OverlaydError.
 */
export function inherit(
  request: NetworkSpec,
  { last, all }: Record<'last' | 'all', readonly Labels[]>,
): { readonly request: NetworkSpec; readonly changes: readonly OptionChange[] } {
  const { name, labels: given = {}, isRestored = false } = request;
  const unnamed = INHERITED_OPTIONS.filter((key) => isRestored || !(NETWORK_OPTIONS[key].label in given));

  const changes: OptionChange[] = [];
  const options: GivenOptions = {};
  for (const key of INHERITED_OPTIONS) {
    const strictest = last.reduce((a, b) => (losesOption(b, a, key) ? b : a), given);
    const former = optionOf({ labels: strictest }, key);
    const asked = optionOf({ labels: given }, key) ?? former;
    const value = unnamed.includes(key) ? former : asked;

    Object.assign(options, { [key]: value });
    if (strictest !== given) changes.push({ key, former: `${former}`, value: `${value}` });
  }

  const isUnguarded = options.policy !== 'off' && options.guard === 'off';
  if (isUnguarded && !isRestored) {
    throw new OverlaydError(
      'OVL_POLICY_OBSTACLE',
      `network "${name}" keeps policy=${options.policy} from the removed network of that name, so it cannot have guard=off`,
      { hint: 'Use the default guard, or also give the option policy=off.', exitCode: 2 },
    );
  }
  // A successor does not inherit the choice of the mode off.
  if (options.policy === 'off' && !hasPolicyMode(request)) options.policy = undefined;
  // The guard=off of a runtime's copy is older than the inherited mode, and gives way.
  if (isUnguarded) options.guard = undefined;

  if (options.hostGateway === true) options.hostGateway = isForHosts(request, { last, all }) || undefined;

  const replaced = INHERITED_OPTIONS.map((key) => NETWORK_OPTIONS[key].label);
  const labels = { ...withoutLabels(given, replaced), ...optionLabels(options) };
  for (const key of unnamed) checkNeeds({ ...request, labels }, key, options);

  if (!labelsFit(labels)) {
    throw new OverlaydError(
      'OVL_NETWORK_INVALID',
      `network "${name}" has too many labels to keep the options of the removed network of that name`,
      { hint: 'Create it with fewer labels, or with another name.', exitCode: 2 },
    );
  }

  return { request: { ...request, labels: withInheritedTimes(labels, unnamed, all) }, changes };
}

/**
 * Whether a new network needs `host-gateway=true`. The hosts own a named gateway address, unless a
 * predecessor had no chosen owner, because a router of the user may then still expect the address.
 */
function isForHosts(request: NetworkSpec, { last, all }: Record<'last' | 'all', readonly Labels[]>): boolean {
  if (storedOptionOf(request, 'hostGateway') === true) return true;
  if (unownedGatewayOf(request) === undefined) return false;

  if (all.length === 0) return request.isRestored !== true;
  return last.some((labels) => storedOptionOf({ labels }, 'hostGateway') === true);
}

/** Throws OverlaydError if the request rules out this inherited option. */
function checkNeeds(request: NetworkSpec, key: InheritedOption, options: GivenOptions): void {
  const obstacle = optionObstacle(request, key);
  if (obstacle === undefined || !isSet(key, options[key])) return;

  throw unmetNeed(
    key,
    `network "${request.name}" cannot keep ${optionText(key, options[key])} from the removed network of that name, because it ${obstacle}`,
    `Omit that setting, or also give the option ${optionText(key, defaultText(key))}.`,
  );
}

/**
 * Adds the latest mark of stored rules, and a time for each unnamed option. An update of a predecessor with a
 * later time is one that this host has missed (proto/networks/successors.ts). A restored option that the
 * request names gets a later time than in all predecessors, whose value would otherwise return.
 */
function withInheritedTimes(
  labels: Labels,
  unnamed: readonly InheritedOption[],
  predecessors: readonly Labels[],
): Labels {
  if (predecessors.length === 0) return labels;

  const marked = predecessors.map(rulesMarkOf).reduce(withRulesMark, labels);
  let timed = marked;
  for (const key of INHERITED_OPTIONS) {
    const latestMs = Math.max(0, ...predecessors.map((former) => timeOf(former, key)));
    if (unnamed.includes(key)) timed = withTime(timed, key, latestMs);
    else if (RESTORED_OPTIONS.includes(key)) timed = withTime(timed, key, latestMs + 1);
  }

  return labelsFit(timed) ? timed : marked;
}
