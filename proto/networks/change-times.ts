/**
 * The label that records when each option of a network last changed, and whether the network has stored
 * rules.
 *
 * The value lists a letter and a time (ms since 1970, base 36) for each entry, separated by commas. The
 * times only order changes, and are never read as ages. Unknown letters belong to later versions.
 */
import { labelsFit } from '../state/values/network.ts';
import type { NetworkOrigin } from '../state/values/network.ts';
import { STORED_OPTIONS } from './options.ts';
import type { TimedOption } from './options.ts';

export type Labels = NetworkOrigin['labels'];

export const TIMES_LABEL = 'overlayd.changed';

type Entry = TimedOption | 'rules' | 'noRules';

function letterOf(entry: Entry): string {
  if (entry === 'rules') return 's';
  if (entry === 'noRules') return 'n';
  return STORED_OPTIONS[entry].letter!;
}

/** Describes the latest known version of a network's stored rules. */
export interface RulesMark {
  readonly atMs: number;
  readonly hasRules: boolean;
}

/** -1 if the label has no such entry. */
export function timeOf(labels: Labels, entry: Entry): number {
  const found = entriesOf(labels).find((text) => text[0] === letterOf(entry));
  return found === undefined ? -1 : Number.parseInt(found.slice(1), 36);
}

/** A time of -1 removes the entry. The result may exceed the limits of labels. */
export function withTime(labels: Labels, entry: Entry, atMs: number): Labels {
  const entries = entriesOf(labels).filter((text) => text[0] !== letterOf(entry));
  if (atMs >= 0) entries.push(letterOf(entry) + atMs.toString(36));
  return entries.length === 0 ? withoutTimes(labels) : { ...labels, [TIMES_LABEL]: entries.sort().join() };
}

export function withoutTimes(labels: Labels): Labels {
  return TIMES_LABEL in labels ? withoutLabels(labels, [TIMES_LABEL]) : labels;
}

export function withoutLabels(labels: Labels, keys: readonly string[]): Labels {
  return Object.fromEntries(Object.entries(labels).filter(([key]) => !keys.includes(key)));
}

export function onlyLabels(labels: Labels, keys: readonly string[]): Labels {
  return Object.fromEntries(Object.entries(labels).filter(([key]) => keys.includes(key)));
}

export function rulesMarkOf(labels: Labels): RulesMark | undefined {
  const rulesMs = timeOf(labels, 'rules');
  const noRulesMs = timeOf(labels, 'noRules');
  const atMs = Math.max(rulesMs, noRulesMs);
  return atMs < 0 ? undefined : { atMs, hasRules: rulesMs === atMs };
}

/** Returns `labels` itself unless the mark is later than its own, and has room. */
export function withRulesMark(labels: Labels, mark: RulesMark | undefined): Labels {
  const rankOf = (of: RulesMark | undefined): number => (of ? 2 * of.atMs + Number(of.hasRules) : -1);
  if (mark === undefined || rankOf(mark) <= rankOf(rulesMarkOf(labels))) return labels;

  const marked = withTime(withoutRulesMark(labels), mark.hasRules ? 'rules' : 'noRules', mark.atMs);
  return labelsFit(marked) && rulesMarkOf(marked) !== undefined ? marked : labels;
}

export function withoutRulesMark(labels: Labels): Labels {
  return TIMES_LABEL in labels ? withTime(withTime(labels, 'rules', -1), 'noRules', -1) : labels;
}

function entriesOf(labels: Labels): string[] {
  return labels[TIMES_LABEL]?.split(',').filter((text) => /^[a-z][0-9a-z]{1,10}$/.test(text)) ?? [];
}
