/**
 * Chooses this host's address when none is configured: the one that routes to the other hosts.
 *
 * The source address of the default route is often wrong on machines with two interfaces: virtual machines of
 * VirtualBox, Vagrant and some clouds all have the same one there, behind NAT. So the routes to known hosts decide:
 * seeds first, then the members of an earlier run. The default route is the last resort.
 */
import { cidrContains, ipFamily, ipKind } from './address.ts';
import type { LocalAddress, Machine } from './underlay.ts';

export interface AddressChoice {
  readonly ip: string;
  /**
   * True if a known host is reached from this address, or the address itself is in the list of hosts. The default
   * route alone is no proof.
   */
  readonly isProven: boolean;
}

export interface ChoiceOptions {
  /** Addresses of other hosts, the most reliable first. */
  readonly others: readonly string[];
  /** Address family of the result; either by default. */
  readonly family?: 4 | 6;
  /** Interfaces that are not part of the underlay, such as overlayd's TAPs. */
  readonly isExcluded?: (interfaceName: string) => boolean;
}

/** Prefers proven addresses, then IPv4. */
export async function chooseAddress(
  machine: Machine,
  options: ChoiceOptions,
): Promise<AddressChoice | undefined> {
  if (options.family !== undefined) return chooseOfFamily(machine, options, options.family);
  const ipv4 = await chooseOfFamily(machine, options, 4);
  if (ipv4?.isProven === true) return ipv4;
  const ipv6 = await chooseOfFamily(machine, options, 6);
  return ipv6?.isProven === true ? ipv6 : (ipv4 ?? ipv6);
}

/**
 * Order: the source address towards a host on the same link; an own address among `others` (all hosts may be given
 * the same list); the source address towards a host behind a router; that of the default route.
 */
async function chooseOfFamily(
  machine: Machine,
  { others, isExcluded = () => false }: ChoiceOptions,
  family: 4 | 6,
): Promise<AddressChoice | undefined> {
  const local = new Map(machine.addresses().map((address) => [address.ip, address]));
  // An address that is not listed is on an interface without carrier.
  const isUsable = (ip: string | undefined): ip is string =>
    ip !== undefined && ipKind(ip) !== 'loopback' && !isExcluded(local.get(ip)?.interfaceName ?? '');
  const fallback = await machine.defaultAddress(family);
  const own: string[] = [];
  const routed: string[] = [];
  for (const other of others) {
    if (ipFamily(other) !== family) continue;
    const source = await machine.sourceTo(other);
    if (!isUsable(source)) continue;
    if (source === other) own.push(source);
    else if (isOnLink(local.get(source), other)) return { ip: source, isProven: true };
    else routed.push(source);
  }
  // A name may resolve to all addresses of this machine. Prefer one that the default route would not have chosen.
  const proven = own.find((ip) => ip !== fallback) ?? own[0] ?? routed[0];
  if (proven !== undefined) return { ip: proven, isProven: true };
  return isUsable(fallback) ? { ip: fallback, isProven: false } : undefined;
}

function isOnLink(local: LocalAddress | undefined, other: string): boolean {
  if (local?.prefixLength === undefined) return false;
  return cidrContains(`${local.ip}/${local.prefixLength}`, other);
}
