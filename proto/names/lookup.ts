/**
 * Looks up names and addresses on the networks of a container, by the rules of Docker 28 (moby,
 * libnetwork/sandbox.go: ResolveName and ResolveIP). The first match wins; the addresses of different
 * networks are never combined.
 *
 * Docker assumes that one person names all containers, but a worker may name only those of its own networks.
 * So unlike in Docker, NAME.NETWORK means only that network, and a worker's name gives way to the networks
 * that the worker was not given. NETWORK may also differ in case, as everywhere else in DNS.
 * And the name of another Compose project gives way to a network on which the client's own project has it.
 */
import { bytesToIp } from '../address.ts';
import { fromHex } from '../bytes.ts';

/**
 * The addresses of a name, or `upstream` if the name is on a network of another driver, which the upstream
 * resolver knows.
 */
export type Match = readonly string[] | 'upstream';

/** A network that the querying container is attached to. */
export interface NamedNetwork {
  readonly name: string;
  /** The container's `--link TARGET:ALIAS` options on this network: the target of each alias. */
  readonly links?: ReadonlyMap<string, string>;
  /** The container's own addresses on this network. A response lists them before all others. */
  readonly ownAddresses?: readonly string[] | undefined;
  /** The addresses of both families for a name in lower case. Undefined if the name does not exist here. */
  readonly addresses: (name: string) => Match | undefined;
  /** The name of the container or service that has this address. */
  readonly nameOf?: (ip: string) => string | undefined;
  /** overlayd's name for the network. Absent on a network of another driver. */
  readonly overlay?: string;
  /** Whether all containers with this name are on workers that were not given the other network. */
  readonly yieldsTo?: (name: string, other: NamedNetwork) => boolean;
  /** Whether the client's Compose project has this name here, even if its container is not running. */
  readonly isOwnProjects?: (name: string) => boolean;
  /** Whether all containers with this name belong to other Compose projects than the client. */
  readonly isOtherProjects?: (name: string) => boolean;
}

/** A name that exists on a network. */
export interface FoundName {
  readonly network: NamedNetwork;
  /** In lower case. For a link, this is its target. */
  readonly name: string;
  readonly match: Match;
}

const REVERSE_4 = /^((?:(?:25[0-5]|2[0-4]\d|1\d\d|[1-9]?\d)\.){4})in-addr\.arpa$/i;
const REVERSE_6 = /^((?:[\da-f]\.){32})ip6\.arpa$/i;

/**
 * NAME.NETWORK has no addresses if only another network has it as an alias. The query must not be forwarded,
 * because Docker's resolver would respond with that alias.
 */
export function lookUpName(name: string, networks: readonly NamedNetwork[]): Match | undefined {
  const found = findName(name, networks);
  if (found !== undefined) return found.match;
  const isQualified = networksOfSuffix(name, networks).length > 0;
  return isQualified && findOn(name, networks, networksWithin(name, networks)) ? [] : undefined;
}

/** On the network `b.c`, the name `a.b.c` is looked up as a whole, and then as `a`. */
export function findName(name: string, networks: readonly NamedNetwork[]): FoundName | undefined {
  if (name === '') return undefined;
  const named = networksOfSuffix(name, networks);
  if (named[0] === undefined) return findOn(name, networks, networksWithin(name, networks));
  const head = name.slice(0, -named[0].name.length - 1);
  const within = networksWithin(head, networks);
  return findOn(name, named, within) ?? findOn(head, named, within);
}

/** The network with the longest name that ends `name`. Of names that differ only in case, the exact one. */
function networksOfSuffix(name: string, networks: readonly NamedNetwork[]): NamedNetwork[] {
  for (let dot = name.indexOf('.', 1); dot > 0; dot = name.indexOf('.', dot + 1)) {
    const suffix = name.slice(dot + 1);
    const named = networks.filter((network) => network.name.toLowerCase() === suffix.toLowerCase());
    const exact = named.filter((network) => network.name === suffix);
    if (named.length > 0) return exact.length > 0 ? exact : named;
  }
  return [];
}

/** The networks that `name` refers to if it is NAME.NETWORK, perhaps with a search domain appended. */
function networksWithin(name: string, networks: readonly NamedNetwork[]): NamedNetwork[] {
  const labels = `${name.toLowerCase()}.`;
  return networks.filter((network) => labels.includes(`.${network.name.toLowerCase()}.`));
}

/**
 * Searches the `--link` aliases of all networks first. A link hides the name on its network, even if its
 * target does not exist. A worker's name gives way to the networks in `within`, and to those that have the
 * name too. If all names give way to each other, the first one stays.
 */
function findOn(
  name: string,
  networks: readonly NamedNetwork[],
  within: readonly NamedNetwork[],
): FoundName | undefined {
  const on = (network: NamedNetwork, target: string | undefined): FoundName[] => {
    const match = target === undefined ? undefined : network.addresses(target.toLowerCase());
    return match === undefined ? [] : [{ network, name: target!.toLowerCase(), match }];
  };
  const yields = (found: FoundName, others: readonly NamedNetwork[]): boolean =>
    others.some((other) => other !== found.network && found.network.yieldsTo?.(found.name, other));
  const all = [
    ...networks.flatMap((network) => on(network, network.links?.get(name))),
    ...networks.flatMap((network) => on(network, network.links?.has(name) === true ? undefined : name)),
  ].filter((found) => !yields(found, within));
  const own = all.filter((found) => !isLeftToProject(found, networks));
  // An unknown name would be forwarded to Docker's resolver, which may know the other project's container.
  if (own.length === 0) return all[0] && { ...all[0], match: [] };

  const rivals = own.map(({ network }) => network);
  return own.find((found) => !yields(found, rivals)) ?? own[0];
}

/** Whether the name belongs to other projects here, and to the client's project on another network. */
export function isLeftToProject(
  { network, name }: Pick<FoundName, 'network' | 'name'>,
  networks: readonly NamedNetwork[],
): boolean {
  const isOwnElsewhere = networks.some((other) => other !== network && other.isOwnProjects?.(name));
  return isOwnElsewhere && network.isOwnProjects?.(name) !== true && network.isOtherProjects?.(name) === true;
}

/** Returns NAME.NETWORK for a name under `in-addr.arpa` or `ip6.arpa`. */
export function lookUpReverse(reverseName: string, networks: readonly NamedNetwork[]): string | undefined {
  const ip = reverseAddressOf(reverseName);
  if (ip === undefined) return undefined;
  for (const network of networks) {
    const name = network.nameOf?.(ip);
    if (name !== undefined) return `${name}.${network.name}`;
  }
  return undefined;
}

/** The address that a name under `in-addr.arpa` or `ip6.arpa` stands for. */
export function reverseAddressOf(reverseName: string): string | undefined {
  const partsOf = (pattern: RegExp): string[] | undefined =>
    pattern.exec(reverseName)?.[1]?.split('.').slice(0, -1).toReversed();
  const nibbles = partsOf(REVERSE_6);
  return nibbles ? bytesToIp(fromHex(nibbles.join('').toLowerCase())) : partsOf(REVERSE_4)?.join('.');
}
