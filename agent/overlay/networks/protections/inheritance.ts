/**
 * Gives a new network the policy mode and the strict guard of the last removed network with its name, unless
 * the request names these options.
 */
import {
  rulesMarkOf,
  timeOf,
  withRulesMark,
  withTime,
  withoutLabels,
} from '../../../../proto/networks/change-times.ts';
import { INHERITED_OPTIONS, strictness } from '../../../../proto/networks/protections.ts';
import type { InheritedOption } from '../../../../proto/networks/protections.ts';
import { labelsFit } from '../../../../proto/state/values/network.ts';
import { OverlaydError } from '../../../platform/base/errors.ts';
import type { NetworkSpec } from '../interface.ts';
import { NETWORK_OPTIONS, optionLabels, optionOf } from '../options.ts';
import type { GivenOptions, Labels } from '../options.ts';

/** An option in which a new network differs from its request, or protects less than its predecessor. */
export interface OptionChange {
  readonly key: InheritedOption | 'encrypted';
  /** The value of the removed network. */
  readonly former: string;
  /** The value of the new network. It equals `former` if the option was inherited. */
  readonly value: string;
}

/** The labels of the new network. `formers` has the labels of its predecessors. Throws OverlaydError. */
export function inherit(
  { name, labels: given = {}, isRestored = false }: NetworkSpec,
  formers: readonly Labels[],
): { readonly labels: Labels; readonly changes: OptionChange[] } {
  const changes: OptionChange[] = [];
  const options: GivenOptions = {};
  for (const key of INHERITED_OPTIONS) {
    const strictest = formers.reduce((a, b) => (strictness(b, key) > strictness(a, key) ? b : a), given);
    const [former, asked] = [optionOf({ labels: strictest }, key), optionOf({ labels: given }, key)];
    const value =
      isRestored || asked === undefined || !(NETWORK_OPTIONS[key].label in given) ? former : asked;
    Object.assign(options, { [key]: value });
    if (strictest !== given) changes.push({ key, former: former!, value: value! });
  }
  const isUnguarded = options.policy !== 'off' && options.guard === 'off';
  const others = withoutLabels(
    given,
    INHERITED_OPTIONS.map((key) => NETWORK_OPTIONS[key].label),
  );
  const labels = { ...others, ...optionLabels(isUnguarded ? { policy: options.policy } : options) };
  if (isUnguarded && !isRestored) {
    throw new OverlaydError(
      'OVL_POLICY_OBSTACLE',
      `network "${name}" keeps policy=${options.policy} from the removed network of that name, so it cannot have guard=off`,
      { hint: 'Use the default guard, or also give the option policy=off.', exitCode: 2 },
    );
  }
  if (labelsFit(labels)) return { labels, changes };
  throw new OverlaydError(
    'OVL_NETWORK_INVALID',
    `network "${name}" has too many labels to keep the options of the removed network of that name`,
    { hint: 'Create it with fewer labels, or with another name.', exitCode: 2 },
  );
}

/**
 * Adds the latest mark of stored rules, and a time for each option that the request leaves open. An update of
 * a predecessor with a later time is one that this host has missed (proto/networks/successors.ts). `formers`
 * has the labels of all known predecessors.
 */
export function inheritTimes(
  { labels: given = {}, isRestored }: NetworkSpec,
  labels: Labels,
  formers: readonly Labels[],
): Labels {
  const marked = formers.map(rulesMarkOf).reduce(withRulesMark, labels);
  const open = INHERITED_OPTIONS.filter(
    (key) => isRestored === true || !(NETWORK_OPTIONS[key].label in given),
  );
  const timed = open.reduce(
    (all, key) => withTime(all, key, Math.max(0, ...formers.map((former) => timeOf(former, key)))),
    marked,
  );
  return formers.length > 0 && labelsFit(timed) ? timed : marked;
}
