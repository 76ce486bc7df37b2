/**
 * Records in a network's removal which of its protections cannot be turned off, such as encryption. The next
 * network of that name inherits only encryption, and its request can refuse that. So every host compares that
 * network with the record.
 *
 * The record uses labels, whose names sort after all other labels of a removal. A version that adds them
 * therefore usually supersedes the other versions without a new revision.
 */
import type { MadeNetwork } from '../state/values/network.ts';
import { onlyLabels, withoutLabels } from './change-times.ts';
import type { Labels } from './change-times.ts';
import { WAS_SPLIT_LABEL, WAS_UNENCRYPTED_LABEL } from './docker-successors.ts';
import { STORED_OPTIONS } from './options.ts';
import { FIXED_PROTECTIONS, levelOf } from './protections.ts';
import type { FixedProtection } from './protections.ts';

/** Lists the protections, separated by commas. */
const WAS_LABEL = 'overlayd.was';
/** The network itself was encrypted, perhaps by an update that the host which removed it has missed. */
const UPDATED_LABEL = 'overlayd.was-updated';
const LIST_LABELS = [WAS_LABEL, UPDATED_LABEL];

/** The label with which an operator has confirmed that the successor may lack the listed protections. */
function confirmationKeyOf(key: string): string {
  return `${key}-confirmed`;
}

function unconfirmedIn(removals: readonly Labels[], key: string): string[] {
  return removals.flatMap((labels) =>
    confirmationKeyOf(key) in labels ? [] : (labels[key]?.split(',') ?? []),
  );
}

export function labelsExpecting(protections: readonly FixedProtection[]): Labels {
  const listed = FIXED_PROTECTIONS.filter((protection) => protections.includes(protection));
  return listed.length === 0 ? {} : { [WAS_LABEL]: listed.join() };
}

/** The labels for the removal of this network. `expected` has the protections that the network has lost. */
export function fixedProtectionLabels(
  network: MadeNetwork,
  expected: readonly FixedProtection[] = [],
): Labels {
  const own = FIXED_PROTECTIONS.filter((protection) => levelOf(network, protection) > 0);
  return {
    ...labelsExpecting([...own, ...expected]),
    ...(network.encrypted && { [UPDATED_LABEL]: 'encrypted' }),
  };
}

/** The protections that these removals expect of a successor. */
export function expectedProtections(removals: readonly Labels[]): FixedProtection[] {
  const listed = LIST_LABELS.flatMap((key) => unconfirmedIn(removals, key));
  return FIXED_PROTECTIONS.filter((protection) => listed.includes(protection));
}

/** Whether one of these removed networks was itself encrypted, and no operator has confirmed the loss. */
export function hadEncryption(removals: readonly Labels[]): boolean {
  return unconfirmedIn(removals, UPDATED_LABEL).includes('encrypted');
}

/** The labels of a removal, with the `host-gateway=false` that 0.8.0 has listed as a fixed protection. */
export function withListedOptions(labels: Labels): Labels {
  const hadRouter = unconfirmedIn([labels], WAS_LABEL).includes('no-host-gateway');
  return hadRouter ? { [STORED_OPTIONS.hostGateway.label]: 'false', ...labels } : labels;
}

/** The labels that confirm all losses of a removal. */
export function confirmationLabels(labels: Labels): Labels {
  const keys = LIST_LABELS.filter((key) => key in labels);
  return Object.fromEntries(keys.map((key) => [confirmationKeyOf(key), 'true']));
}

/** The labels of this file and of docker-successors.ts that only `other` has. */
export function addedFixedLabels(own: Labels, other: Labels): Labels {
  const keys = LIST_LABELS.flatMap((key) => [key, confirmationKeyOf(key)]);
  return withoutLabels(
    onlyLabels(other, [...keys, WAS_UNENCRYPTED_LABEL, WAS_SPLIT_LABEL]),
    Object.keys(own),
  );
}
