/**
 * Keeps containers away from the host's IP stack on the TAP of a network, unless the operator has configured
 * the host there.
 *
 * Such a TAP is an interface of the host. With the kernel's defaults it gets an IPv6 link-local address,
 * accepts router advertisements, and accepts packets for any address of the host. Two measures prevent that:
 *
 * - The TAP gets no link-local address, so the host has no route through it.
 * - The TAP joins an interface group, for which tap-filter.ts drops packets from sources that the host has no
 *   route to through that TAP. An address that the operator adds brings such a route, and so works without
 *   further steps.
 *
 * Both use netlink, because /proc/sys is read-only in a container. A TAP that is in the group
 * is not changed again, so the operator's settings survive restarts.
 */
import { readFileSync } from 'node:fs';
import { disableAddressGeneration, setLinkGroup } from '../netlink/links.ts';
import type { Link } from '../netlink/links.ts';
import { IFA_F, RTPROT, SCOPE, rtnetlink } from '../netlink/rtnetlink.ts';
import type { Address, Entry, ListedRoute } from '../netlink/rtnetlink.ts';
import { ipBytes } from '../sockaddr.ts';

/** The interface group of isolated TAPs: "ov" in ASCII. */
export const ISOLATED_GROUP = 0x6f76;
/**
 * The kernel removes the IPv6 settings of an interface with a lower MTU, and applies its defaults when the
 * MTU rises.
 */
export const IPV6_MIN_MTU = 1_280;

/** Call before a new TAP is brought up. Throws OverlaydError. */
export function isolateNewTap(link: Link): void {
  disableAddressGeneration(link);
  setLinkGroup(link, ISOLATED_GROUP);
}

/**
 * Isolates a TAP that existed before, and removes the addresses and routes that the kernel configured on it.
 * Returns false and changes nothing if the TAP is isolated already, or if the operator has configured it.
 * Throws OverlaydError.
 */
export function isolateExistingTap(link: Link): boolean {
  if (link.group !== 0 || link.master !== undefined || acceptsAdvertisementsOnPurpose(link)) return false;
  if (
    !rtnetlink.addresses(link.index).every(isAutomaticAddress) ||
    !rtnetlink.routes(link.index).every(isAutomaticRoute)
  )
    return false;
  disableAddressGeneration(link);
  // The TAP has just got its carrier, so the kernel may have generated an address since the tables were read
  // above.
  removeAll(rtnetlink.routes(link.index).filter(isAutomaticRoute));
  removeAll(rtnetlink.addresses(link.index).filter(isAutomaticAddress));
  // The group is set last, so that the next run repeats an interrupted cleanup.
  setLinkGroup(link, ISOLATED_GROUP);
  return true;
}

/** Call after the MTU of an interface on this host was changed. Throws OverlaydError. */
export function keepIsolated(link: Link, previousMtu: number): void {
  if (link.group === ISOLATED_GROUP && previousMtu < IPV6_MIN_MTU) removeLinkLocal(link);
}

/**
 * Removes the generated link-local address, and stops the kernel from generating another. Throws
 * OverlaydError.
 */
export function removeLinkLocal(link: Link): void {
  disableAddressGeneration(link);
  removeAll(rtnetlink.addresses(link.index).filter(isGeneratedLinkLocal));
}

/** The value of net.ipv6.conf.INTERFACE.accept_ra; undefined without IPv6. */
export function acceptRaSetting(interfaceName: string): number | undefined {
  try {
    return Number(readFileSync(`/proc/sys/net/ipv6/conf/${interfaceName}/accept_ra`, 'utf8'));
  } catch {
    return undefined;
  }
}

export function acceptsAdvertisementsOnPurpose({ name }: Link): boolean {
  return (acceptRaSetting(name) ?? 0) > (acceptRaSetting('default') ?? 0);
}

/** True for the addresses of the kernel's own SLAAC. Network managers add theirs without a prefix route. */
export function isAutomaticAddress(address: Address & Entry): boolean {
  if (address.family !== 6) return false;
  return isGeneratedLinkLocal(address) || (address.flags & (IFA_F.permanent | IFA_F.noPrefixRoute)) === 0;
}

function isGeneratedLinkLocal({ family, ip, scope, flags }: Address & Entry): boolean {
  if (family !== 6 || scope !== SCOPE.link) return false;
  const bytes = ipBytes(ip);
  const isEui64 = bytes[11] === 0xff && bytes[12] === 0xfe;
  return isEui64 || (flags & IFA_F.stablePrivacy) !== 0;
}

function isAutomaticRoute({ protocol }: ListedRoute): boolean {
  return protocol === RTPROT.kernel || protocol === RTPROT.ra || protocol === RTPROT.redirect;
}

/** Errors are ignored: an entry may have expired, or may have been removed together with another. */
function removeAll(entries: readonly Entry[]): void {
  for (const entry of entries) entry.remove();
}
