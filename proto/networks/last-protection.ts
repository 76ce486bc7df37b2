/**
 * Keeps the inherited options of a network in the record of its removal, so that any host can give them to
 * the next network of that name. `compose down` and `up` would otherwise open a closed network.
 */
import { memoized } from '../maps.ts';
import { GENERATION_MAX } from '../state/values/network-gone.ts';
import type { GoneNetwork, LastProtection } from '../state/values/network-gone.ts';
import { LABELS_MAX, labelsFit } from '../state/values/network.ts';
import type { MadeNetwork } from '../state/values/network.ts';
import { TIMES_LABEL, onlyLabels, rulesMarkOf, timeOf, withRulesMark } from './change-times.ts';
import type { Labels } from './change-times.ts';
import { addedFixedLabels, expectedProtections, fixedProtectionLabels } from './fixed-protections.ts';
import { gatewayOwnerOf } from './host-gateway.ts';
import { UNTIMED_REVISION, withLaterOptions, withOptionOf } from './option-merge.ts';
import { INHERITED_OPTIONS, RESTORED_OPTIONS, STORED_OPTIONS } from './options.ts';
import type { InheritedOption } from './options.ts';
import { strictness } from './protections.ts';

/**
 * The protection of the network of this name that was removed last. The result has several entries if that
 * network had aliases, or if both sides of a partition have removed a network of this name.
 */
export function lastProtections(removals: Iterable<GoneNetwork>, name: string): LastProtection[] {
  const all: LastProtection[] = [];
  for (const gone of removals) if (gone.name === name && gone.protection) all.push(gone.protection);

  const latest = all.reduce((max, { generation }) => Math.max(max, generation), 0);
  return all.filter(({ generation }) => generation === latest);
}

/** The restored options for which a removal has a value or a time. */
const decidedOptions = memoized(({ protection }: GoneNetwork): readonly InheritedOption[] => {
  const labels = protection?.labels ?? {};
  return RESTORED_OPTIONS.filter((option) => strictness(labels, option) > 0 || timeOf(labels, option) >= 0);
});

const labelsText = memoized(({ protection }: GoneNetwork): string =>
  JSON.stringify(protection?.labels ?? {}),
);

/** The different sets of labels of these removals. A name may have thousands of removals, but few differ. */
export const distinctLabels = memoized((removals: readonly GoneNetwork[]): readonly Labels[] => {
  const byText = new Map<string, Labels>();
  for (const gone of removals) byText.set(labelsText(gone), gone.protection?.labels ?? {});
  return [...byText.values()];
});

/**
 * The value of a restored option that a successor inherits from these removals, with its time. A network that
 * has neither does not count, because its creator did not know the option or any predecessor.
 */
export function lastOptionLabels(
  removals: readonly GoneNetwork[],
  name: string,
  option: InheritedOption,
): Labels {
  const hasOption = (labels: Labels): boolean => strictness(labels, option) > 0;
  if (!distinctLabels(removals).some(hasOption)) return {};

  const deciding = removals.filter((gone) => decidedOptions(gone).includes(option));
  const [latest] = lastProtections(deciding, name)
    .filter(({ labels }) => hasOption(labels))
    .sort((a, b) => timeOf(b.labels, option) - timeOf(a.labels, option));

  return withOptionOf({}, latest?.labels ?? {}, option);
}

/** The inherited options of a network that is removed after all of `removals`. */
export function nextProtection(
  removals: Iterable<GoneNetwork>,
  name: string,
  { revision, labels }: Pick<MadeNetwork['made'], 'revision' | 'labels'>,
): LastProtection {
  const [last] = lastProtections(removals, name);
  const generation = Math.min((last?.generation ?? 0) + 1, GENERATION_MAX);
  return { generation, revision, labels: inheritedLabels(labels) };
}

/**
 * The whole protection for a removal by this host. A fixed protection that the network itself has lost is
 * expected of its successor too, so that another `compose down` and `up` does not end the warning.
 */
export function protectionAtRemoval(removals: readonly GoneNetwork[], network: MadeNetwork): LastProtection {
  const { name, made } = network;
  const expected = expectedProtections(lastProtections(removals, name).map(({ labels }) => labels));
  return withFixedLabels(nextProtection(removals, name, made), fixedProtectionLabels(network, expected));
}

/** Adds the fixed protections that only `other` has. Returns `protection` itself if there are none. */
export function withFixedLabels(protection: LastProtection, other: Labels): LastProtection {
  return withLabels(protection, addedFixedLabels(protection.labels, other));
}

/** Adds the options of `other` to a removal that has only their times, as a stored one may. */
export function withOmittedOptions(protection: LastProtection, other: Labels): LastProtection {
  const { labels } = protection;
  const isOmitted = (option: InheritedOption): boolean =>
    !(STORED_OPTIONS[option].label in labels) && timeOf(labels, option) === timeOf(other, option);

  const keys = RESTORED_OPTIONS.filter(isOmitted).flatMap((option) => STORED_OPTIONS[option].labels);
  return withLabels(protection, onlyLabels(other, keys));
}

function withLabels(protection: LastProtection, added: Labels): LastProtection {
  const next = { ...protection, labels: { ...protection.labels, ...added } };
  if (Object.keys(added).length === 0 || Object.keys(next.labels).length > LABELS_MAX) return protection;
  return supersedes(next, protection) ? next : { ...next, revision: next.revision + 1 };
}

/**
 * The labels that a successor inherits. They include the times, and so the mark of the stored rules, and tell
 * whether the hosts owned the gateway.
 */
export function inheritedLabels(labels: Labels): Labels {
  const keys: string[] = INHERITED_OPTIONS.flatMap((option) =>
    strictness(labels, option) > 0 ? STORED_OPTIONS[option].labels : [],
  );
  const isOfHosts = gatewayOwnerOf({ labels }, 4) === 'hosts' && gatewayOwnerOf({ labels }, 6) === 'hosts';
  return {
    ...onlyLabels(labels, [...keys, TIMES_LABEL]),
    ...(isOfHosts && { [STORED_OPTIONS.hostGateway.label]: 'true' }),
  };
}

/** Merges two versions of one removal, like those of a network. The result may be either of them. */
export function mergeProtections(
  known: LastProtection | undefined,
  other: LastProtection | undefined,
): LastProtection | undefined {
  if (known === undefined || other === undefined) return known ?? other;

  const otherWins = supersedes(other, known);
  const winner = otherWins ? other : known;
  const loser = otherWins ? known : other;

  const merged = withOmittedOptions(mergeInheritedOptions(winner, loser), loser.labels);
  return withFixedLabels(merged, loser.labels);
}

function mergeInheritedOptions(winner: LastProtection, loser: LastProtection): LastProtection {
  if (winner.revision >= UNTIMED_REVISION) return winner;

  const later = withLaterOptions(winner.labels, loser.labels, winner.revision === loser.revision);
  const labels = withRulesMark(later, rulesMarkOf(loser.labels));
  if (labels === winner.labels || !labelsFit(labels)) return winner;

  return { ...winner, labels, revision: winner.revision + 1 };
}

/** A total order of the versions of one removal, so that all hosts keep the same version. */
export function supersedes(a: LastProtection | undefined, b: LastProtection | undefined): boolean {
  if (a === undefined || b === undefined) return a !== undefined;
  const lead = a.revision - b.revision || a.generation - b.generation;
  return lead === 0 ? textOf(a) > textOf(b) : lead > 0;
}

function textOf({ labels }: LastProtection): string {
  return Object.entries(labels).map(String).sort().join();
}
