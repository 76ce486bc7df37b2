/**
 * Records in a network's removal which of its protections cannot be turned on later, such as encryption. The
 * next network of that name does not inherit them, so every host compares it with this record.
 *
 * The record uses labels, because 0.4.0 preserves those. Their names sort after all other labels of a
 * removal. A version that adds them therefore supersedes the other versions without a new revision.
 */
import type { LastProtection } from '../state/values/network-gone.ts';
import { LABELS_MAX } from '../state/values/network.ts';
import { onlyLabels } from './change-times.ts';
import type { Labels } from './change-times.ts';
import { HOST_GATEWAY_LABEL } from './option-merge.ts';

export const FIXED_PROTECTIONS = ['encrypted', 'internal', 'no-host-gateway'] as const;
export type FixedProtection = (typeof FIXED_PROTECTIONS)[number];

/** Lists the protections, separated by commas. */
const WAS_LABEL = 'overlayd.was';
/** An operator has confirmed that the successor may lack the protections. */
export const CONFIRMED: Labels = { 'overlayd.was-confirmed': 'true' };
const KEYS = [WAS_LABEL, ...Object.keys(CONFIRMED)];

export function fixedProtectionsOf(
  { encrypted }: { readonly encrypted: boolean },
  { internal, labels }: { readonly internal: boolean; readonly labels: Labels },
): FixedProtection[] {
  const has = { encrypted, internal, 'no-host-gateway': labels[HOST_GATEWAY_LABEL] === 'false' };
  return FIXED_PROTECTIONS.filter((protection) => has[protection]);
}

export function fixedLabels(protections: readonly FixedProtection[]): Labels {
  const listed = FIXED_PROTECTIONS.filter((protection) => protections.includes(protection));
  return listed.length === 0 ? {} : { [WAS_LABEL]: listed.join() };
}

/** The protections that these removals expect of a successor. */
export function expectedProtections(formers: readonly Labels[]): FixedProtection[] {
  const open = formers.filter((labels) => !Object.keys(CONFIRMED).some((key) => key in labels));
  const listed = open.flatMap((labels) => labels[WAS_LABEL]?.split(',') ?? []);
  return FIXED_PROTECTIONS.filter((protection) => listed.includes(protection));
}

/** Adds those of the labels above that only `other` has. Returns `protection` itself if there are none. */
export function withFixedLabels(protection: LastProtection, other: Labels): LastProtection {
  const added = onlyLabels(
    other,
    KEYS.filter((key) => !(key in protection.labels)),
  );
  const labels = { ...protection.labels, ...added };
  return Object.keys(added).length === 0 || Object.keys(labels).length > LABELS_MAX
    ? protection
    : { ...protection, labels };
}
