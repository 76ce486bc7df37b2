/** Decides whether an existing network can be encrypted, and lets its successor inherit the encryption. */
import { ENCRYPTED_LABEL } from '../../../../proto/networks/option-merge.ts';
import { OverlaydError } from '../../../platform/base/errors.ts';
import { ENCRYPTION_BYTES } from '../../../platform/config/underlay.ts';
import type { NetworkDefinition, NetworkSpec } from '../interface.ts';
import { IPV6_MTU_MIN } from '../network-spec.ts';
import { optionOf } from '../options.ts';
import type { NetworkUpdate } from '../options.ts';
import type { Routing } from '../subnets/routing.ts';

const MARK = { [ENCRYPTED_LABEL]: 'true' };

export function encryptionObstacle(name: string, obstacle: string, hint: string): OverlaydError {
  return new OverlaydError('OVL_ENCRYPTION_OBSTACLE', `network "${name}" cannot be encrypted: ${obstacle}`, {
    hint,
  });
}

/**
 * The MTU of a network once it is encrypted. `largest` is the limit of this host. Other hosts may have a
 * wider underlay, so the MTU falls by no more than the overhead.
 */
export function encryptedMtu(mtu: number, largest: number): number {
  return Math.min(mtu, Math.max(largest, mtu - ENCRYPTION_BYTES));
}

/** Throws OverlaydError if the network would lose IPv6 with this MTU, or its routes to other networks. */
export function checkEncryption(
  network: NetworkDefinition,
  mtu: number,
  update: NetworkUpdate,
  routing: Routing,
): void {
  if (network.subnet6 !== undefined && mtu < IPV6_MTU_MIN) {
    const obstacle = `its MTU would fall to ${mtu}, and IPv6 needs ${IPV6_MTU_MIN}`;
    throw encryptionObstacle(network.name, obstacle, "Raise the underlay's MTU.");
  }
  const others = routing.networks.filter(({ id, value }) => id !== network.id && !value.encrypted);
  if (!(update.routed ?? optionOf(network, 'routed')) || others.length === 0) return;
  throw encryptionObstacle(
    network.name,
    `it would lose its routes to the unencrypted networks ${others.map(({ value }) => value.name).join(', ')}`,
    'Add --opt routed=false, encrypt those networks too, and then turn routing on again.',
  );
}

/**
 * The request for a network whose predecessor was encrypted by an update. A request for no encryption wins,
 * unless it is a runtime's copy, which may have missed the update. Throws OverlaydError.
 */
export function withInheritedEncryption(spec: NetworkSpec, largest: number): NetworkSpec {
  const { name, encrypted, mtu, isRestored = false } = spec;
  if (encrypted === false && !isRestored) return spec;
  const next = { ...spec, encrypted: true, labels: { ...spec.labels, ...MARK } };
  if (mtu === undefined || mtu <= largest) return next;
  if (isRestored) return { ...next, mtu: largest };
  throw new OverlaydError(
    'OVL_NETWORK_INVALID',
    `network "${name}" keeps the encryption of the removed network of that name, so mtu ${mtu} does not fit`,
    { hint: `Omit the MTU, or use at most ${largest}.`, exitCode: 2 },
  );
}
