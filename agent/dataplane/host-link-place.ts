/** Reads the host link's port index, network index and MACs from the core's constants. */
import { linkLocalOf } from '../io/mac.ts';
import { constant } from './core.ts';
import type { CoreConstants } from './core-exports.ts';
import type { HostLinkPlace } from './dataplane.ts';

export function hostLinkPlace(constants: CoreConstants): HostLinkPlace {
  const mac = (low: string): number =>
    constant(constants, 'ROUTER_MAC_HIGH') * 2 ** 32 + constant(constants, low);
  return {
    network: constant(constants, 'HOST_NETWORK'),
    port: constant(constants, 'HOST_PORT'),
    hostMac: mac('HOST_MAC_LOW'),
    routerMac: mac('ROUTER_MAC_LOW'),
    routerLinkLocal: linkLocalOf(mac('ROUTER_MAC_LOW')),
  };
}
