/**
 * A network's rules and its options are separate records, so one of them changes first. In two cases, both
 * orders would open something for a moment. The network then has other rules during the change, the bridge.
 */
import { isEnforcing } from '../../proto/policy/compile.ts';
import type { PolicyMode } from '../../proto/policy/declared.ts';
import { EVERY_CONTAINER } from '../../proto/policy/rules.ts';
import type { PolicyText } from '../../proto/policy/rules.ts';
import type { RuleEntry } from '../../proto/policy/stored-rules.ts';
import { entryJson, summedEntries } from '../inspect/flows/entries.ts';
import { changesOf } from '../inspect/flows/rule-changes.ts';

export interface Policy {
  readonly mode: PolicyMode;
  readonly entries: readonly RuleEntry[];
}

/** The rules that a network has while its mode and its egress hosts change. */
export function rulesDuring(
  before: Policy,
  after: Policy,
  changesEgressHosts: boolean,
): readonly RuleEntry[] {
  // The mode changes first, and the rules then have no effect.
  if (!isEnforcing(after.mode)) return before.entries;

  const inbound = rulesUnderFormerMode(before, after);
  return changesEgressHosts && isEnforcing(before.mode)
    ? withCommonOutbound(inbound, before.entries)
    : inbound;
}

/**
 * Under the mode `labels`, a container that loses its last inbound list is open, until `deny` closes it. An
 * empty list for all containers gives the mode `labels` the effect of `deny`.
 */
export function rulesUnderFormerMode(before: Policy, after: Policy): readonly RuleEntry[] {
  const mayLoseList = changesOf(before.entries, after.entries).some(({ list, action, removed }) =>
    list === 'groups' ? removed.length > 0 : list === 'allow' && action === 'remove',
  );
  if (before.mode !== 'labels' || after.mode !== 'deny' || !mayLoseList) return after.entries;

  return summedEntries([...after.entries.map(entryJson), { name: EVERY_CONTAINER, allow: [] }]);
}

/** An interrupted run can leave that empty list. It has no effect under `deny`, so any run removes it. */
export function isLeftOverBridge(
  name: string,
  list: keyof PolicyText,
  rules: readonly string[] | undefined,
  mode: unknown,
): boolean {
  return name === EVERY_CONTAINER && list === 'allow' && rules?.length === 0 && mode === 'deny';
}

/**
 * Whether a change of the egress hosts has no bridge. A container that changes its groups gets other outbound
 * lists, and a comparison of the lists does not show what both versions allow it.
 */
export function lacksOutboundBridge(before: Policy, after: Policy): boolean {
  if (!isEnforcing(before.mode) || !isEnforcing(after.mode)) return false;

  const hasOutboundList = [...before.entries, ...after.entries].some(
    ({ allowOut }) => allowOut !== undefined,
  );
  return hasOutboundList && changesOf(before.entries, after.entries).some(({ list }) => list === 'groups');
}

/**
 * The new rules must not let traffic leave through the former egress hosts, nor the former rules through the
 * new ones. Each outbound list therefore allows only what both of its versions allow.
 */
function withCommonOutbound(entries: readonly RuleEntry[], former: readonly RuleEntry[]): RuleEntry[] {
  const listsOf = (all: readonly RuleEntry[]): Map<string, string[] | undefined> =>
    new Map(all.map((entry) => [entry.name, entryJson(entry).allowOut]));
  const [olds, news] = [listsOf(former), listsOf(entries)];

  const outbound = [...new Set([...olds.keys(), ...news.keys()])].flatMap((name) => {
    const [old, next] = [olds.get(name), news.get(name)];
    if (old === undefined && next === undefined) return [];
    return { name, allowOut: (next ?? []).filter((rule) => old?.includes(rule)) };
  });
  const inbound = entries.map((entry) => ({ ...entryJson(entry), allowOut: undefined }));

  return summedEntries([...inbound, ...outbound]);
}
