/** Validates a change of the options of an existing network, and computes the network's next revision. */
import { timeOf, withTime, withoutLabels } from '../../../../proto/networks/change-times.ts';
import { optionObstacle } from '../../../../proto/networks/host-gateway.ts';
import { ENCRYPTED_LABEL, revised, withOptionOf } from '../../../../proto/networks/option-merge.ts';
import { nextStamp } from '../../../../proto/stamp.ts';
import { LABELS_MAX, LABEL_BYTES_MAX } from '../../../../proto/state/values/network.ts';
import type { MadeNetwork } from '../../../../proto/state/values/network.ts';
import { OverlaydError } from '../../../platform/base/errors.ts';
import { gatewayObstacle, ownerChoice, unmetNeed } from '../host-gateway.ts';
import type { NetworkDefinition } from '../interface.ts';
import {
  DEFAULT_WORD,
  NETWORK_OPTIONS,
  UPDATABLE_KEYS,
  isSet,
  optionLabels,
  refuseUnguardedPolicy,
  requestLabels,
  storedOptionOf,
  updateValueOf,
} from '../options.ts';
import type { Labels, NetworkUpdate, OptionKey } from '../options.ts';
import { recreation } from '../subnets/route-overlaps.ts';

type UpdatableKey = (typeof UPDATABLE_KEYS)[number];

/** Whether the network lacks any value of the update. */
export function isChange(network: NetworkDefinition, update: NetworkUpdate): boolean {
  const differs = (key: UpdatableKey): boolean =>
    update[key] !== undefined && update[key] !== updateValueOf(network, key);
  return UPDATABLE_KEYS.some(differs) || (update.encrypted === true && !network.encrypted);
}

/**
 * `record` is the record of `network`, with the encryption that the update asks for. An option gets a new
 * time even if its value stays, so that it wins against an earlier change which has not arrived yet. Throws
 * OverlaydError.
 */
export function updatedRecord(
  network: NetworkDefinition,
  record: MadeNetwork,
  update: NetworkUpdate,
  wallMs: number,
): MadeNetwork {
  let { labels } = record.made;
  if (record.encrypted && !network.encrypted) labels = { ...labels, [ENCRYPTED_LABEL]: 'true' };

  const added: OptionKey[] = [];
  for (const key of UPDATABLE_KEYS.filter((each) => update[each] !== undefined)) {
    const value = update[key] === DEFAULT_WORD ? undefined : update[key];
    labels = withTime(labels, key, nextStamp(wallMs, timeOf(labels, key)));
    // For this option, a time without a label does not mean the default (definition-of.ts).
    if (key === 'hostSource') labels = { ...labels, ...requestLabels({ hostSource: update.hostSource }) };
    if (key === 'hostSource' || value === storedOptionOf(network, key)) continue;

    if (isSet(key, value)) added.push(key);
    labels = { ...withoutLabels(labels, NETWORK_OPTIONS[key].labels), ...optionLabels({ [key]: value }) };
  }

  for (const key of added) checkGatewayOwner(network, labels, key);

  // A merge can combine a mode with guard=off, which must not block the other options.
  if ((update.policy ?? update.guard) !== undefined) refuseUnguardedPolicy(network.name, { labels });

  const next = revised(record, labels);
  if (next !== undefined) return next;
  throw new OverlaydError(
    'OVL_NETWORK_INVALID',
    `network "${network.name}" has no room for another option: its labels and options are limited to ${LABELS_MAX}, with ${LABEL_BYTES_MAX} bytes in total`,
    { hint: `To make room, ${recreation(network.name, 'fewer labels')}`, exitCode: 2 },
  );
}

/** `labels` are those after the update. */
function checkGatewayOwner(network: NetworkDefinition, labels: Labels, key: OptionKey): void {
  const { name, needs, protection } = NETWORK_OPTIONS[key];
  const dependent = key === 'hostGateway' ? optionObstacle({ labels }, key) : undefined;
  if (dependent !== undefined) {
    const message = `network "${network.name}" ${dependent}, which needs the hosts as the gateway`;
    throw unmetNeed(key, message, 'Turn that option off in the same command.');
  }

  // The new option itself would reserve the address, so only the new owner counts.
  const obstacle = gatewayObstacle({
    ...network,
    labels: withOptionOf(network.labels, labels, 'hostGateway'),
  });
  if (needs === undefined || obstacle === undefined) return;

  // A container that stays on this network would bypass the protection of the other one.
  const moved = `the containers that need --opt ${name} to another network ${protection ? 'instead' : 'as well'}.`;
  throw unmetNeed(
    key,
    `--opt ${name} needs the hosts as the gateway, but network "${network.name}" ${obstacle}`,
    network.internal
      ? `That cannot be changed. Connect ${moved}`
      : `If the network has no router of your own, first ${ownerChoice(network, true)}. Otherwise connect ${moved}`,
  );
}
