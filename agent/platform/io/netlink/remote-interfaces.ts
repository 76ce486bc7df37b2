/**
 * Configures the interfaces of another network namespace through a NETLINK_ROUTE socket that was opened
 * there: rtnetlink(7). This needs only CAP_NET_ADMIN, so the socket may come from a more privileged process.
 *
 * The socket keeps its namespace alive. Close the socket as soon as the work is done.
 */
import { addressOf, lengthOf } from '../../../../proto/prefix.ts';
import { AF_INET, SOL_SOCKET, close, getsockopt, ioctlValue } from '../libc.ts';
import { IFLA_IFNAME, deleteLinkRequest, linkOf, newLinkRequest } from './links.ts';
import type { Link } from './links.ts';
import {
  IFINFOMSG_SIZE,
  RTM_GETLINK,
  RTM_NEWLINK,
  askNetlink,
  askOn,
  attributeOf,
  u32Bytes,
} from './netlink.ts';
import { raiseNeighbourProbes } from './neighbour-probes.ts';
import { isOwnNamespace } from '../netns.ts';
import { DEFAULT_ROUTES, IFA_F, MAIN_TABLE, Rtnetlink, SCOPE } from './rtnetlink.ts';
import { addressFamily } from '../sockaddr.ts';
import { netlinkError, systemError } from '../system-error.ts';

const CODE = 'OVL_INTERFACE';
/** Returns a descriptor of a socket's network namespace. */
const SIOCGSKNS = 0x894c;
const SO_NETNS_COOKIE = 71;
const IFLA_NET_NS_FD = 28;
const IFF_UP = 1;
const METRIC_ATTEMPTS = 256;

export interface RemoteRoute {
  /** The destination prefix, in CIDR notation. */
  readonly to: string;
  /** Undefined for an on-link route. */
  readonly via?: string;
}

/** All methods throw OverlaydError. */
export class RemoteInterfaces {
  readonly netlink: number;
  /** The namespace's name in messages. */
  readonly #path: string;
  readonly #kernel: Rtnetlink;

  /** Takes over the socket. */
  constructor(netlink: number, path: string) {
    this.netlink = netlink;
    this.#path = path;
    this.#kernel = new Rtnetlink(netlink);
  }

  /** Whether the socket belongs to the namespace of this process. */
  isOwnNamespace(): boolean {
    return this.#withNamespace(isOwnNamespace);
  }

  /**
   * A number that no other namespace gets until the next boot, unlike the inode number. Undefined before
   * Linux 5.14.
   */
  cookie(): string | undefined {
    const [value, length] = [new Uint8Array(8), u32Bytes(8)];
    const result = getsockopt(this.netlink, SOL_SOCKET, SO_NETNS_COOKIE, value, length);
    return result === 0 ? Buffer.from(value).toString('hex') : undefined;
  }

  hasDefaultRoute(family: 4 | 6): boolean {
    return this.#kernel
      .routes()
      .some(({ to, table }) => to === DEFAULT_ROUTES[family] && table === MAIN_TABLE);
  }

  list(): Link[] {
    return this.#kernel.dump(RTM_GETLINK, IFINFOMSG_SIZE).map(linkOf);
  }

  /**
   * The addresses that a program has given the interface. Link-local and autoconfigured addresses are left
   * out.
   */
  addressesOf({ index }: Link): string[] {
    return this.#kernel
      .addresses(index)
      .flatMap(({ ip, flags, scope }) =>
        (flags & IFA_F.permanent) !== 0 && scope === SCOPE.universe ? ip : [],
      );
  }

  /** The default routes through the interface that have a gateway, in all routing tables. */
  defaultRoutesOf({ index }: Link): { readonly via: string; readonly table: number }[] {
    return this.#kernel
      .routes(index)
      .flatMap(({ family, to, via, table }) =>
        to === DEFAULT_ROUTES[family] && via !== undefined ? { via, table } : [],
      );
  }

  /** Moves an interface of this process's namespace here. It keeps its name, and may get another index. */
  moveIn({ index, name }: Link): void {
    const error = this.#withNamespace((namespace) =>
      askNetlink(newLinkRequest(index, attributeOf(IFLA_NET_NS_FD, u32Bytes(namespace)))),
    );
    this.#throwIf(error, `move the interface ${name}`);
  }

  delete({ index, name }: Link): void {
    this.#throwIf(askOn(this.netlink, deleteLinkRequest(index)), `delete the interface ${name}`);
  }

  /** The interface must be down. */
  rename({ index }: Link, name: string): void {
    const attribute = attributeOf(IFLA_IFNAME, new TextEncoder().encode(`${name}\0`));
    this.#throwIf(askOn(this.netlink, newLinkRequest(index, attribute)), `name an interface ${name}`);
  }

  setUp({ index }: Link): void {
    // struct ifinfomsg: family and type, index, flags, and the mask of the flags to change.
    const head = new Uint8Array(Int32Array.of(0, index, IFF_UP, IFF_UP).buffer);
    this.#throwIf(this.#kernel.change(RTM_NEWLINK, 0, [head]), 'bring an interface up');
  }

  /** Lets ARP and neighbour discovery on the interface outlast a restart of the daemon. */
  raiseNeighbourProbes({ index }: Link): void {
    this.#throwIf(raiseNeighbourProbes(this.netlink, index), 'set mcast_solicit of an interface');
  }

  /**
   * Adds an address with the route to its subnet. An IPv6 address is usable at once, without duplicate
   * address detection.
   */
  addAddress({ index }: Link, cidr: string): void {
    const ip = addressOf(cidr);
    const flags = addressFamily(ip) === AF_INET ? 0 : IFA_F.nodad;
    const error = this.#kernel.addAddress({
      device: index,
      ip,
      prefixLength: lengthOf(cidr),
      scope: SCOPE.universe,
      flags,
    });
    this.#throwIf(error, `add the address ${cidr}`);
  }

  /**
   * Adds a route with the lowest metric from `firstMetric` that no other route to the same destination has.
   */
  addRoute({ index }: Link, { to, via }: RemoteRoute, firstMetric: number): void {
    let error: string | undefined = 'EEXIST';
    for (let i = 0; i < METRIC_ATTEMPTS && error === 'EEXIST'; i++)
      error = this.#kernel.addRoute({ device: index, to, via, metric: firstMetric + i });
    this.#throwIf(error, `add a route to ${to}`);
  }

  close(): void {
    close(this.netlink);
  }

  #withNamespace<T>(use: (namespace: number) => T): T {
    const namespace = ioctlValue(this.netlink, SIOCGSKNS, 0);
    if (namespace < 0) throw systemError(CODE, `cannot get a descriptor of ${this.#path}`);
    try {
      return use(namespace);
    } finally {
      close(namespace);
    }
  }

  /** `what` completes "cannot …". */
  #throwIf(error: string | undefined, what: string): void {
    if (error !== undefined) throw netlinkError(CODE, `cannot ${what} in ${this.#path}`, error);
  }
}
