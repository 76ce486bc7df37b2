/** Lowers the MTU of a network so that encryption fits, and recognises the request for such a network. */
import { ENCRYPTION_BYTES } from '../../platform/config/underlay.ts';
import type { NetworkDefinition } from './interface.ts';

type Network = Pick<NetworkDefinition, 'name' | 'mtu' | 'encrypted'>;

/**
 * The MTU of a network once it is encrypted. `largest` is the limit of this host. Other hosts may have a
 * wider underlay, so the MTU falls by no more than the overhead.
 */
export function encryptedMtu(mtu: number, largest: number): number {
  return Math.min(mtu, Math.max(largest, mtu - ENCRYPTION_BYTES));
}

/** Whether a request for this MTU can have made the network, on a host with any underlay. */
export function matchesMtu(wanted: number, { mtu, encrypted }: Network): boolean {
  return wanted >= mtu && wanted <= mtu + (encrypted ? ENCRYPTION_BYTES : 0);
}

/** A warning if the network matches the requested MTU, but has a lower one. */
export function loweredMtuWarnings(wanted: number | undefined, network: Network): string[] {
  if (wanted === undefined || wanted === network.mtu || !matchesMtu(wanted, network)) return [];

  return [
    `network "${network.name}" has the MTU ${network.mtu} instead of ${wanted}, because encryption adds ${ENCRYPTION_BYTES} bytes to each packet.`,
  ];
}
