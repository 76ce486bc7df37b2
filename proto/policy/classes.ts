/**
 * Computes the members of the address classes `*`, `host`, `outside` and `internet`, and of
 * HOST_LINK_FORBIDDEN.
 */
import { contains, parseIp, parsePrefix } from '../prefix.ts';
import type { Prefix } from '../prefix.ts';
import { isEnforcing } from './compile.ts';
import type { PolicyNetwork } from './compile.ts';
import { ON_LINK, isPublic, notInternet } from './internet.ts';
import type { HostSurroundings } from './internet.ts';
import type { SetMember } from './rows.ts';

/** What the classes of one network depend on. `hosts` includes the addresses of the host link. */
export interface ClassFacts extends HostSurroundings {
  /** The networks that the network reaches, including itself. */
  readonly reached: readonly Pick<PolicyNetwork, 'subnets'>[];
  /** The gateway addresses of these networks, except those that a container has. */
  readonly gateways: readonly string[];
}

export const EVERYTHING = ['0.0.0.0/0', '::/0'];
/**
 * A host gives these addresses to the clients of its ports that cannot keep their own, and are not its own
 * programs. They belong to `outside`, and to no other class. Neither is in a range of virtual IPs.
 */
export const STAND_INS = { 4: '169.254.77.4', 6: 'fd8e:6f76:6c65::4' } as const;
/** The kernel never chooses the proxy's IPv4 addresses on the host link as a source. */
const LINK_SUBNET = '169.254.77.0/24';
const NO_LANS: readonly string[] = [];

const member = (prefix: string): SetMember => ({ prefix });
const exception = (prefix: string): SetMember => ({ prefix, isException: true });

/** The flow log asks about the same lists for each verdict. */
const PARSED = new WeakMap<readonly string[], readonly Prefix[]>();

export function isInAny(prefixes: readonly string[], ip: string): boolean {
  const parsed = PARSED.get(prefixes) ?? prefixes.flatMap((prefix) => parsePrefix(prefix) ?? []);
  PARSED.set(prefixes, parsed);
  const address = parseIp(ip);
  return address !== undefined && parsed.some((prefix) => contains(prefix, address));
}

/** `*`: a network's subnets, without the gateway addresses that belong to the hosts. */
export function subnetMembers({ subnets }: PolicyNetwork, gateways: readonly string[]): SetMember[] {
  return [...subnets.map(member), ...gateways.map(exception)];
}

export function classMembers(kind: 'host' | 'outside' | 'internet', facts: ClassFacts): SetMember[] {
  const { gateways, hosts } = facts;
  const subnets = facts.reached.flatMap((network) => network.subnets);
  // A container may have the same address as a host's interface on an unrelated network.
  if (kind === 'host') return [...hosts.filter((ip) => !isInAny(subnets, ip)), ...gateways].map(member);

  const others = [...EVERYTHING.map(member), ...subnets.map(exception)];
  if (kind === 'internet') return [...others, ...notInternet(facts).map(exception)];
  return [...others, ...ON_LINK.map(exception), ...gateways.map(member)];
}

/**
 * THIS_HOST: the addresses from which this host's own processes connect. They use the host link's address
 * only for a family of which the host has no other.
 */
export function thisHostMembers(
  own: readonly string[],
  linkAddresses: readonly string[],
  networks: readonly PolicyNetwork[],
): SetMember[] {
  const subnets = networks.flatMap((network) => network.subnets);
  const others = own.filter((ip) => !linkAddresses.includes(ip) && !isInAny([...subnets, LINK_SUBNET], ip));
  const isOnlySource = (link: string): boolean =>
    !others.some((ip) => ip.includes(':') === link.includes(':'));
  return [...others, ...linkAddresses.filter(isOnlySource)].map(member);
}

/**
 * The narrowest class of an address that belongs to no host and to no reached network. `lans` are the public
 * LANs of the host that judges the address.
 */
export function classOf(ip: string, lans: readonly string[] = NO_LANS): 'internet' | 'outside' | 'link' {
  if (isInAny(ON_LINK, ip)) return 'link';
  return isPublic(ip) && !isInAny(lans, ip) ? 'internet' : 'outside';
}

export function hostLinkForbidden(networks: readonly PolicyNetwork[]): SetMember[] {
  return networks.flatMap((network) =>
    isEnforcing(network.mode) ? subnetMembers(network, network.gateways) : [],
  );
}
