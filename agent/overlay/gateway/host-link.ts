/**
 * The host link: the TAP `overlayd0` between this host's kernel and the packet core, with a route to each
 * overlay subnet.
 *
 * The TAP is persistent, so its routes survive a restart of the daemon. Only settings that differ are
 * written, because the kernel announces every write, and each announcement triggers another sync. A setting
 * that this run has seen in place and must write again was removed by another program, which is logged.
 */
import { parsePrefix } from '../../../proto/prefix.ts';
import { ipFamily } from '../../platform/config/address.ts';
import { HOST_LINK } from '../../platform/config/defaults.ts';
import { thisMachine } from '../../platform/config/underlay.ts';
import type { Dataplane } from '../../datapath/dataplane/dataplane.ts';
import { repairMessage } from '../../datapath/repair/messages.ts';
import { OverlaydError } from '../../platform/base/errors.ts';
import type { Log } from '../../platform/base/log.ts';
import { interfaceMac, setInterfaceMac, setInterfaceUp } from '../../platform/io/ifreq.ts';
import {
  addRoute,
  hasNeighbour,
  removeMisdirectedRoutes,
  removeRoute,
  setAddress,
  setForwarding,
  setNeighbour,
} from '../../platform/io/netlink/ip-netlink.ts';
import { lookUpRoute } from '../../platform/io/netlink/route-lookup.ts';
import { removeLeftoverTap } from '../../platform/io/tap/tap.ts';
import { ownTapIndex } from '../../platform/io/tap/tap-ownership.ts';
import { addressIn, syncBypassRules } from './bypass-rules.ts';
import { isDeviceForwarding, isIpv6Off } from './kernel-settings.ts';
import { LINK_ADDRESSES } from './link-addresses.ts';
import type { RouteCache } from './route-cache.ts';

export interface HostLinkOptions {
  readonly dataplane: Pick<Dataplane, 'openPort' | 'closePort' | 'hostLink' | 'taps'>;
  readonly mtu: number;
  readonly routes: Pick<RouteCache, 'linked' | 'forget'>;
  readonly log: Pick<Log, 'warn'>;
}

export class HostLink {
  readonly #options: HostLinkOptions;
  /** The settings that have been in place, in words. */
  readonly #settings = new Set<string>();
  /** For each family in use, the subnets that have a bypass rule. */
  readonly #bypassed = new Map<4 | 6, ReadonlyMap<string, boolean>>();
  /** For each family, the cached list of routes whose next hops were last compared. */
  readonly #compared = new Map<4 | 6, readonly string[]>();
  #index = 0;

  constructor(options: HostLinkOptions) {
    this.#options = options;
  }

  /**
   * Configures the link and its routes to `subnets`. The routes get `source` as their preferred source
   * address if this host has it. Throws OverlaydError.
   */
  sync(family: 4 | 6, subnets: readonly string[], source: string): void {
    const index = this.open();
    const { router } = LINK_ADDRESSES[family];
    this.#setAddress(index, family);
    this.#ensure(`the neighbour entry for ${router}`, this.#hasNeighbour(family), () =>
      setNeighbour(index, router, this.#options.dataplane.hostLink.routerMac),
    );
    if (family === 4)
      this.#ensure('IPv4 forwarding', isDeviceForwarding(HOST_LINK), () => setForwarding(index));
    this.#removeMisdirected(index, family, subnets);
    this.#syncRoutes(index, family, subnets, source);
    if (family === 4 && ipFamily(source) === 6) this.#addMissingSources(index, subnets);
    const bypassed = syncBypassRules(index, family, subnets);
    for (const [to, isAdded] of bypassed)
      if (isAdded && this.#bypassed.get(family)?.has(to)) this.#logRepair(`the routing rule for ${to}`);
    this.#bypassed.set(family, bypassed);
  }

  /** Asking is cheaper than a subscription, which would report every neighbour of every interface. */
  hasLostNeighbour(): boolean {
    return [...this.#bypassed.keys()].some(
      (family) => !this.#hasNeighbour(family) && (family === 4 || !isIpv6Off(HOST_LINK)),
    );
  }

  /** Gives the link this host's address of one family, and returns that address. Throws OverlaydError. */
  addAddress(family: 4 | 6): string {
    this.#setAddress(this.open(), family);
    return LINK_ADDRESSES[family].host;
  }

  /** The address stays as long as the link, because connections may still use it. Throws OverlaydError. */
  addProxyAddress(family: 4 | 6, clients: 'ownClients' | 'otherClients'): void {
    const address = LINK_ADDRESSES[family][clients];
    this.#note(`the address ${address}`, setAddress(this.#index, address));
  }

  /**
   * Returns the address from which this host sends to `ip` through the link. `source` is the preferred
   * address.
   */
  sourceTowards(ip: string, source: string): string {
    const family = ipFamily(ip);
    const route = lookUpRoute({ to: ip });
    const chosen = route?.device === ownTapIndex(HOST_LINK) ? route?.source : undefined;
    return chosen ?? ownAddress(source, family) ?? LINK_ADDRESSES[family].host;
  }

  /** Creates the TAP if necessary, brings it up and returns its interface index. Throws OverlaydError. */
  open(): number {
    const { dataplane, mtu } = this.#options;
    const { network, port, hostMac } = dataplane.hostLink;
    if (!dataplane.taps.has(port)) {
      // Like the TAP of a whole network, this one stays in the host's namespace. It has no macvlan children,
      // so one MAC suffices.
      const kind = { macQuota: 1, persist: true, reflect: true };
      this.#options.routes.forget();
      dataplane.openPort({ network, port, name: HOST_LINK, mtu, ...kind });
      this.#note('the interface', true);
    }
    const index = (this.#index = indexOfLink());
    this.#ensure('the MAC', interfaceMac(HOST_LINK) === hostMac, () => setInterfaceMac(HOST_LINK, hostMac));
    this.#note('the state "up"', setInterfaceUp(HOST_LINK));
    return index;
  }

  /** Removes the routes and routing rules of one family, but not the interface. Throws OverlaydError. */
  removeRoutes(family: 4 | 6): void {
    const index = ownTapIndex(HOST_LINK);
    if (index !== undefined) this.#syncRoutes(index, family, [], undefined);
    syncBypassRules(index, family, []);
    this.#bypassed.delete(family);
  }

  /** Closes the data path's port after the interface was deleted, so that `open` can create it again. */
  release(): Promise<void> {
    return this.#options.dataplane.closePort(this.#options.dataplane.hostLink.port, true);
  }

  /** Deletes a host link that an earlier run created and this run has not opened. Throws OverlaydError. */
  async removeLeftover(): Promise<void> {
    await removeLeftoverTap(HOST_LINK);
  }

  #setAddress(index: number, family: 4 | 6): void {
    const { host } = LINK_ADDRESSES[family];
    this.#note(`the address ${host}`, setAddress(index, host));
  }

  #hasNeighbour(family: 4 | 6): boolean {
    return hasNeighbour(
      this.#index,
      LINK_ADDRESSES[family].router,
      this.#options.dataplane.hostLink.routerMac,
    );
  }

  #ensure(setting: string, isInPlace: boolean, write: () => void): void {
    if (!isInPlace) write();
    this.#note(setting, !isInPlace);
  }

  #note(setting: string, isWritten: boolean): void {
    if (isWritten && this.#settings.has(setting)) this.#logRepair(setting);
    this.#settings.add(setting);
  }

  #logRepair(setting: string): void {
    this.#options.log.warn({ tap: HOST_LINK }, repairMessage([setting]));
  }

  /** The cache returns the same list until the kernel announces a change, so most syncs read nothing here. */
  #removeMisdirected(index: number, family: 4 | 6, subnets: readonly string[]): void {
    const { routes } = this.#options;
    const linked = routes.linked();
    if (this.#compared.get(family) === linked) return;
    const removed = removeMisdirectedRoutes(index, subnets, LINK_ADDRESSES[family].router);
    this.#compared.set(family, linked);
    if (removed.length > 0) routes.forget();
    for (const to of removed) {
      this.#logRepair(`the next hop of ${routeSetting(to)}`);
      this.#settings.delete(routeSetting(to));
    }
  }

  /**
   * A host without an IPv4 address would send from 0.0.0.0, because the kernel does not choose the link's own
   * address for a route with a next hop.
   */
  #addMissingSources(index: number, subnets: readonly string[]): void {
    const { host, router } = LINK_ADDRESSES[4];
    for (const to of subnets) {
      const route = lookUpRoute({ to: addressIn(to) });
      if (route?.device !== index || route.source !== undefined) continue;
      removeRoute(index, to);
      addRoute(index, { to, via: router, source: host });
    }
  }

  #syncRoutes(index: number, family: 4 | 6, subnets: readonly string[], source: string | undefined): void {
    const { routes } = this.#options;
    const actual = new Set(routes.linked().filter((to) => parsePrefix(to)?.family === family));
    const missing = subnets.filter((to) => !actual.delete(to));
    for (const to of subnets) if (!missing.includes(to)) this.#settings.add(routeSetting(to));
    if (missing.length + actual.size === 0) return;
    routes.forget();
    const own = source === undefined ? undefined : ownAddress(source, family);
    for (const to of missing)
      this.#note(routeSetting(to), addRoute(index, { to, via: LINK_ADDRESSES[family].router, source: own }));
    for (const to of actual) {
      removeRoute(index, to);
      this.#settings.delete(routeSetting(to));
    }
  }
}

function routeSetting(to: string): string {
  return `the route to ${to}`;
}

/** Whether the interface exists. An earlier run may have created it. */
export function hostLinkExists(): boolean {
  return ownTapIndex(HOST_LINK) !== undefined;
}

/** This lists all interfaces, so it is slow on a host with many containers. */
function ownAddress(address: string, family: 4 | 6): string | undefined {
  const isOwn = ipFamily(address) === family && thisMachine.addresses().some(({ ip }) => ip === address);
  return isOwn ? address : undefined;
}

function indexOfLink(): number {
  const index = ownTapIndex(HOST_LINK);
  if (index !== undefined) return index;
  throw new OverlaydError('OVL_HOST_LINK', `the interface ${HOST_LINK} was deleted`);
}
