/**
 * Decides where a network's connections to each outside address leave, and turns that into the network's
 * address set (core-wasm/tables/egress.ts). The functions are pure.
 *
 * Two prefixes are either nested or disjoint. The decision is therefore the same for all addresses whose
 * longest match among the prefixes of the inputs is the same, and the set needs only those prefixes.
 */
import { memoized } from '../../../proto/maps.ts';
import { EVERYTHING } from '../../../proto/policy/classes.ts';
import { MACHINE_LOCAL, isPublic, notInternet, publicLans } from '../../../proto/policy/internet.ts';
import type { SetMember } from '../../../proto/policy/rows.ts';
import {
  addressOf,
  formatPrefix,
  isWithin,
  parsePrefixOrIp,
  prefixAround,
  widthOf,
} from '../../../proto/prefix.ts';
import type { Prefix } from '../../../proto/prefix.ts';
import { INTERNET, isNamedPrefix } from '../networks/egress-via.ts';

export interface OwnedRoute {
  readonly destination: string;
  /** The peer index of the egress host, `local` for this host, or undefined if no host is usable. */
  readonly owner: SetMember['owner'];
  /** The announced public addresses of that host (public-addresses.ts). */
  readonly hostAddresses?: readonly string[];
}

export interface Surroundings {
  /** The addresses of this host's interfaces, in CIDR notation. */
  readonly own: readonly string[];
  /** The known addresses of all hosts. */
  readonly hosts: readonly string[];
  /** The setting `share-lan`. */
  readonly shared: readonly string[];
}

const parseAll = (texts: readonly string[]): Prefix[] => texts.flatMap((text) => parsePrefixOrIp(text) ?? []);
const isInAny = (all: readonly Prefix[], prefix: Prefix): boolean =>
  all.some((each) => isWithin(prefix, each));
const single = ({ family }: Prefix, value: bigint): Prefix =>
  prefixAround({ family, value }, widthOf(family));

const hostPrefixesOf = memoized((route: OwnedRoute) => parseAll(route.hostAddresses ?? []));

const NEVER_DIVERTED = parseAll(MACHINE_LOCAL);

/** Classifies destinations from the point of view of one host. */
export class Destinations {
  /** The public addresses of this host, except those that `share-lan` opens to the overlay. */
  readonly publicAddresses: readonly string[];
  /** Those exceptions. Other hosts divert them like any address of the Internet. */
  readonly #sharedPublic: readonly Prefix[];
  /** The addresses at which this host's own sockets receive. */
  readonly #own: readonly Prefix[];
  /** The ranges that do not belong to `internet`. Neither do the addresses in `#hosts`, which can be many. */
  readonly #private: readonly Prefix[];
  readonly #hosts: ReadonlyMap<string, Prefix>;
  readonly #shared: readonly Prefix[];

  constructor({ own, hosts, shared }: Surroundings) {
    const interfaces = parseAll(own);
    this.#own = interfaces.flatMap((each) => {
      // The host also has the broadcast address of an IPv4 subnet, and the anycast address of an IPv6 one.
      const group = each.last - each.first > 1n ? [each.family === 4 ? each.last : each.first] : [];
      return [each.address, ...group].map((value) => single(each, value));
    });
    this.#private = parseAll(notInternet({ hosts: [], lans: publicLans(own) }));
    this.#hosts = new Map(parseAll(hosts).map((host) => [formatPrefix(host), host]));
    this.#shared = parseAll(shared);

    const ownPublic = [...new Set(own.map(addressOf))].filter((ip) => isPublic(ip)).sort();
    const isShared = (ip: string): boolean => this.isOpen(parsePrefixOrIp(ip)!);
    this.publicAddresses = ownPublic.filter((ip) => !isShared(ip));
    this.#sharedPublic = parseAll(ownPublic.filter(isShared));
  }

  /** The route for a prefix that no longer one divides. Undefined if its traffic takes the usual path. */
  routeOf<R extends OwnedRoute>(routes: readonly R[], prefix: Prefix): R | undefined {
    if (isInAny(NEVER_DIVERTED, prefix)) return undefined;
    const isInternet = this.#isInternet(prefix) || isInAny(this.#sharedPublic, prefix);
    const rankOf = ({ destination }: R): number => {
      // The class is narrower than the prefix of all addresses, and gives way to every other.
      if (destination === INTERNET) return isInternet ? 0.5 : -1;
      const named = parsePrefixOrIp(destination)!;
      return isWithin(prefix, named) ? named.length : -1;
    };
    const ranks = routes.map(rankOf);
    const route = routes[ranks.indexOf(Math.max(0, ...ranks))];
    if (route === undefined || (route.owner !== 'local' && isInAny(this.#own, prefix))) return undefined;

    const isForEgressHost = isInAny(hostPrefixesOf(route), prefix) && !isNamedPrefix(route.destination);
    return isForEgressHost ? undefined : route;
  }

  /**
   * Whether other hosts' containers may connect to the prefix, if this host is its egress host. An address of
   * this host is not shared as a part of its LAN, but only by an entry of its own.
   */
  isOpen(prefix: Prefix): boolean {
    // Every host has an address. Until its own are known, any destination could be one of them.
    if (this.#own.length === 0) return false;
    if (!isInAny(this.#own, prefix)) return this.#isInternet(prefix) || isInAny(this.#shared, prefix);
    return this.#shared.some((each) => isWithin(each, prefix));
  }

  /** The address set of a network with these routes. The core routes its subnets before it reads the set. */
  members(routes: readonly OwnedRoute[]): SetMember[] {
    const named = parseAll(routes.map(({ destination }) => destination));
    const local = [...this.#own, ...this.#private, ...this.#shared];
    const hosts = [...this.#hosts.values(), ...routes.flatMap(hostPrefixesOf)];
    const prefixes = [...parseAll(EVERYTHING), ...named, ...local, ...hosts].sort(
      (a, b) => a.family - b.family || Number(a.first - b.first) || a.length - b.length,
    );
    const members: SetMember[] = [];
    const enclosing: { prefix: Prefix; owner: OwnedRoute['owner'] | 'usual' }[] = [];
    for (const prefix of prefixes) {
      const route = this.routeOf(routes, prefix);
      const owner =
        route === undefined || (route.owner === 'local' && !this.isOpen(prefix)) ? 'usual' : route.owner;
      while (enclosing.length > 0 && !isWithin(prefix, enclosing.at(-1)!.prefix)) enclosing.pop();
      // A member that repeats the decision for the prefix around it would only take room.
      if (owner === (enclosing.length > 0 ? enclosing.at(-1)!.owner : 'usual')) continue;
      enclosing.push({ prefix, owner });
      const decision = owner === 'usual' ? { isException: true } : owner !== undefined && { owner };
      members.push({ prefix: formatPrefix(prefix), ...decision });
    }
    return members;
  }

  #isInternet(prefix: Prefix): boolean {
    return !isInAny(this.#private, prefix) && !this.#hosts.has(formatPrefix(prefix));
  }
}
