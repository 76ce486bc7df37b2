/**
 * The host link: the TAP `overlayd0` between this host's kernel and the packet core, with routes to the subnets of networks.
 *
 * Persistent, so that a restart takes no route away. Only settings that differ are written, because the kernel announces every write,
 * and the announcement would start the next comparison.
 */
import { ipFamily, parseCidr } from '../config/address.ts';
import { HOST_LINK } from '../config/defaults.ts';
import { thisMachine } from '../config/underlay.ts';
import type { Dataplane } from '../dataplane/dataplane.ts';
import { OverlaydError } from '../base/errors.ts';
import { interfaceMac, setInterfaceMac, setInterfaceUp } from '../io/ifreq.ts';
import { addRoute, removeRoute, setAddress, setForwarding, setNeighbour } from '../io/ip-netlink.ts';
import { lookUpRoute } from '../io/route-lookup.ts';
import { removeLeftoverTap } from '../io/tap.ts';
import { ownTapIndex } from '../io/tap-ownership.ts';
import { hostLinkRoutes } from '../networks/local-routes.ts';
import { keepBypassRules } from './bypass-rules.ts';
import { isDeviceForwarding } from './kernel-settings.ts';

/** Nobody else is on this link. The host's IPv6 end is no link-local address: containers answer to it through their gateway. */
const ENDS = {
  4: { host: '169.254.77.2', router: '169.254.77.1' },
  6: { host: 'fd8e:6f76:6c64::2', router: 'fe80::1' },
} as const;

export interface HostLinkOptions {
  readonly dataplane: Pick<Dataplane, 'openPort' | 'closePort' | 'hostLink' | 'taps'>;
  readonly mtu: number;
}

export class HostLink {
  readonly #options: HostLinkOptions;

  constructor(options: HostLinkOptions) {
    this.#options = options;
  }

  /** `source`: what containers see the host as, if it has the address. Throws OverlaydError. */
  keep(family: 4 | 6, subnets: readonly string[], source: string): void {
    const index = this.open();
    const { host, router } = ENDS[family];
    setAddress(index, host);
    setNeighbour(index, router, this.#options.dataplane.hostLink.routerMac);
    if (family === 4 && !isDeviceForwarding(HOST_LINK)) setForwarding(index);
    keepRoutes(index, family, subnets, ownAddress(source, family));
    keepBypassRules(index, family, subnets);
  }

  /** The address from which this host sends to `ip` through the link. `source`: as for `keep`. */
  sourceTowards(ip: string, source: string): string {
    const family = ipFamily(ip);
    const route = lookUpRoute({ to: ip });
    const chosen = route?.device === ownTapIndex(HOST_LINK) ? route?.source : undefined;
    return chosen ?? ownAddress(source, family) ?? ENDS[family].host;
  }

  /** Its index. Throws OverlaydError. */
  open(): number {
    const { dataplane, mtu } = this.#options;
    const { network, port, hostMac } = dataplane.hostLink;
    if (!dataplane.taps.has(port)) {
      // Brought up here, as the TAP of a whole network is; it has no children.
      const kind = { macQuota: 1, persist: true, reflect: true };
      dataplane.openPort({ network, port, name: HOST_LINK, mtu, ...kind });
    }
    const index = indexOfLink();
    if (interfaceMac(HOST_LINK) !== hostMac) setInterfaceMac(HOST_LINK, hostMac);
    setInterfaceUp(HOST_LINK);
    return index;
  }

  /** The interface stays. Throws OverlaydError. */
  removeRoutes(family: 4 | 6): void {
    const index = ownTapIndex(HOST_LINK);
    if (index !== undefined) keepRoutes(index, family, [], undefined);
    keepBypassRules(index, family, []);
  }

  /** Somebody deleted the interface: it can be made again then. */
  letGo(): Promise<void> {
    return this.#options.dataplane.closePort(this.#options.dataplane.hostLink.port, true);
  }

  /** What an earlier run left, of a host that is to have no link any more. Throws OverlaydError. */
  async removeLeftover(): Promise<void> {
    await removeLeftoverTap(HOST_LINK);
  }
}

/** An earlier run may have left it. */
export function isLinkThere(): boolean {
  return ownTapIndex(HOST_LINK) !== undefined;
}

function ownAddress(address: string, family: 4 | 6): string | undefined {
  const isOwn = ipFamily(address) === family && thisMachine.addresses().some(({ ip }) => ip === address);
  return isOwn ? address : undefined;
}

function keepRoutes(
  index: number,
  family: 4 | 6,
  subnets: readonly string[],
  source: string | undefined,
): void {
  const there = new Set(hostLinkRoutes().filter((to) => parseCidr(to)?.cidr.family === family));
  for (const to of subnets) if (!there.delete(to)) addRoute(index, { to, via: ENDS[family].router, source });
  for (const to of there) removeRoute(index, to);
}

function indexOfLink(): number {
  const index = ownTapIndex(HOST_LINK);
  if (index !== undefined) return index;
  throw new OverlaydError('OVL_HOST_LINK', `the interface ${HOST_LINK} was deleted`);
}
