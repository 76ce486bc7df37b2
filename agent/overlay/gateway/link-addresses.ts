/** The addresses on the host link. */
import { STAND_INS } from '../../../proto/policy/classes.ts';

/**
 * `host` and `router` are the two ends of the link. The host's IPv6 address is not link-local, because
 * containers must reach it through their gateway.
 *
 * The proxy connects from `ownClients` for the clients on this host (ports/host-source.ts), and from
 * `otherClients` for those that policy must not count as a host (client-table.ts). The kernel must never
 * choose these addresses by itself, so they are link-local.
 */
export const LINK_ADDRESSES = {
  4: { host: '169.254.77.2', router: '169.254.77.1', ownClients: '169.254.77.3', otherClients: STAND_INS[4] },
  6: { host: 'fd8e:6f76:6c64::2', router: 'fe80::1', ownClients: 'fe80::3', otherClients: 'fe80::4' },
} as const;
