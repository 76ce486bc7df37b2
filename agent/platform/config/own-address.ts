/**
 * Chooses this host's address when none is configured: the one that routes to the other hosts.
 *
 * The source address of the default route is often wrong on machines with two interfaces: virtual machines of
 * VirtualBox, Vagrant and some clouds all have the same one there, behind NAT. So the routes to known hosts
 * decide: seeds first, then the members of an earlier run. The default route is the last resort.
 *
 * A host that has reached its cluster before does not choose again. While its VPN is down, the default route
 * seems to lead to the VPN's addresses too.
 */
import { cidrContains } from '../../../proto/prefix.ts';
import type { AddressPlace } from '../store/underlay-file.ts';
import { ipFamily, ipKind } from './address.ts';
import type { RunConfig } from './run-config.ts';
import type { LocalAddress, Machine } from './underlay.ts';

export interface AddressChoice {
  readonly ip: string;
  /**
   * True if the route to a known host has this source address, or the address itself is in the list of hosts.
   * It does not show that the host answers there.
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

/** Kinds of addresses (`ipKind`) that are only valid on this host or with an interface. */
const HOST_ONLY: ReadonlySet<string> = new Set(['loopback', 'linkLocal']);

export function isUnderlayIp(ip: string): boolean {
  return !HOST_ONLY.has(ipKind(ip));
}

/** The addresses at which other hosts may reach this one. */
export function underlayAddresses(machine: Machine): LocalAddress[] {
  return machine.addresses().filter(({ ip }) => isUnderlayIp(ip));
}

/**
 * The interface that has this address and a carrier. An address can have a label such as "eth0:1", which is
 * removed.
 */
export function interfaceWith(machine: Machine, ip: string): string | undefined {
  const local = machine.addresses().find((address) => address.ip === ip);
  return local && interfaceOf(local);
}

/**
 * Finds another address on the interface of a lost one, `preferred` if it is there. This needs no route,
 * because all hosts of a LAN may have moved to another subnet.
 */
export function replacementFor(
  machine: Machine,
  lost: AddressPlace,
  preferred: string | undefined,
): string | undefined {
  const there = underlayAddresses(machine)
    .filter((local) => interfaceOf(local) === lost.interfaceName)
    .flatMap(({ ip }) => (ip !== lost.ip && ipFamily(ip) === ipFamily(lost.ip) ? ip : []));
  return there.find((ip) => ip === preferred) ?? there[0];
}

/**
 * The address of an earlier run, or its replacement on the same interface. The result may be missing on this
 * host.
 */
export async function resumeAddress(
  machine: Machine,
  before: AddressPlace,
  others: readonly string[],
): Promise<string> {
  if (interfaceWith(machine, before.ip) !== undefined) return before.ip;
  const choice = await chooseAddress(machine, { others, family: ipFamily(before.ip) });
  return replacementFor(machine, before, choice?.ip) ?? before.ip;
}

/**
 * The address to bind for a local one. While that is missing, the sockets wait on the loopback address, so
 * that containers on this host work and the daemon can report the problem.
 */
export function bindAddress({ missingAddrs }: Pick<RunConfig, 'missingAddrs'>, ip: string): string {
  if (missingAddrs?.includes(ip) !== true) return ip;
  return ipFamily(ip) === 4 ? '127.0.0.1' : '::1';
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
 * Order: the source address towards a host on the same link; an own address among `others` (all hosts may be
 * given the same list); the source address towards a host behind a router; that of the default route.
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
  // A name may resolve to all addresses of this machine. Prefer one that the default route would not have
  // chosen.
  const proven = own.find((ip) => ip !== fallback) ?? own[0] ?? routed[0];
  if (proven !== undefined) return { ip: proven, isProven: true };
  return isUsable(fallback) ? { ip: fallback, isProven: false } : undefined;
}

/** Lists the addresses of this machine that other hosts might reach, for a message. */
export function ownAddresses(machine: Machine): string {
  const own = machine.addresses().filter(({ ip }) => !/^(fe80:|127\.|::1$)/.test(ip));
  if (own.length === 0) return 'this machine has no address for other hosts on an interface that is up';
  return `this machine has ${own.map(({ ip, interfaceName }) => `${ip} (${interfaceName})`).join(', ')}`;
}

export function interfaceOf({ interfaceName }: LocalAddress): string {
  return interfaceName.split(':')[0]!;
}

function isOnLink(local: LocalAddress | undefined, other: string): boolean {
  if (local?.prefixLength === undefined) return false;
  return cidrContains(`${local.ip}/${local.prefixLength}`, other);
}
