/** Decides whether a new network is encrypted, and whether an existing one can be. */
import { WAS_UNENCRYPTED_LABEL, isOfDocker } from '../../../../proto/networks/docker-successors.ts';
import { expectedProtections, hadEncryption } from '../../../../proto/networks/fixed-protections.ts';
import { OverlaydError } from '../../../platform/base/errors.ts';
import { IPV6_MTU_MIN } from '../../../platform/config/underlay.ts';
import type { NetworkDefinition, NetworkSpec } from '../interface.ts';
import type { Labels } from '../options.ts';

export function encryptionObstacle(name: string, obstacle: string, hint: string): OverlaydError {
  return new OverlaydError('OVL_ENCRYPTION_OBSTACLE', `network "${name}" cannot be encrypted: ${obstacle}`, {
    hint,
  });
}

/** Throws OverlaydError if the network would lose IPv6 with this MTU. */
export function checkEncryption(network: NetworkDefinition, mtu: number): void {
  if (network.subnet6 === undefined || mtu >= IPV6_MTU_MIN) return;

  const obstacle = `its MTU would fall to ${mtu}, and IPv6 needs ${IPV6_MTU_MIN}`;
  throw encryptionObstacle(network.name, obstacle, "Raise the underlay's MTU.");
}

/**
 * The setting that a new network takes from the removed networks of its name, if they decide it. `last` has
 * the labels of those that were removed last, and `all` those of all known ones.
 */
export function inheritedEncryption(
  { encrypted, isRestored, labels }: NetworkSpec,
  { last, all }: Record<'last' | 'all', readonly Labels[]>,
): boolean | undefined {
  // A runtime's copy may have missed an update.
  if (isRestored === true) return hadEncryption(last) || undefined;
  if (encrypted !== undefined) return undefined;

  if (expectedProtections(all).includes('encrypted')) return true;
  return isOfDocker(labels) && last.some((each) => WAS_UNENCRYPTED_LABEL in each) ? false : undefined;
}
