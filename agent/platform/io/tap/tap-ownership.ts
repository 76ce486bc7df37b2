/**
 * Distinguishes overlayd's TAPs from other interfaces, so that overlayd changes and deletes only its own.
 *
 * A TAP that overlayd creates gets an alias that contains its original name. The alias outlives the daemon,
 * and stays when Docker moves and renames the interface. Releases without aliases left TAPs that are
 * recognized by their frame format, together with their queue length, name or MAC. An operator's TAP gets the
 * same settings when overlayd uses it for a network, so it gets a different alias.
 */
import { listLinks, readLink, setLinkAlias } from '../netlink/links.ts';
import type { Link } from '../netlink/links.ts';

/** The default of 1,000 small frames is 5 ms of traffic, so one pause of the scheduler would drop some. */
export const QUEUE_FRAMES = 8_192;
/**
 * The queue of a container's TAP is shorter: the kernel reserves 8 bytes per frame, and a host may have
 * thousands.
 */
export const ENDPOINT_QUEUE_FRAMES = 2_048;

const OWN_ALIAS_PREFIX = 'overlayd:';
const BORROWED_ALIAS = 'used by overlayd';
/** The host link, and a container's TAP before Docker moves it. */
const RESERVED_NAME = /^(overlayd0|ovl[0-9a-f]{12})$/;

/** The alias of the interface that a container gets for the endpoint with this TAP. */
export function endpointAlias(tap: string): string {
  return `${OWN_ALIAS_PREFIX}${tap}`;
}

/** True if overlayd created the interface. */
export function isOwnTap({ name, tap, alias, queueLength }: Link): boolean {
  if (tap === undefined) return false;
  if (alias !== '') return alias.startsWith(OWN_ALIAS_PREFIX);
  const hasOurQueue = queueLength === QUEUE_FRAMES || queueLength === ENDPOINT_QUEUE_FRAMES;
  return tap.hasOnlyVnetHeader && (hasOurQueue || RESERVED_NAME.test(name));
}

/** The index of the interface with this name, if overlayd created it. Throws OverlaydError. */
export function ownTapIndex(name: string): number | undefined {
  const link = readLink(name);
  return link !== undefined && isOwnTap(link) ? link.index : undefined;
}

/** Records whether overlayd created the TAP. An alias that the operator set is kept. Throws OverlaydError. */
export function markTap(link: Link, isOwn: boolean): void {
  if (link.alias !== '') return;
  if (!isOwn) setLinkAlias(link, BORROWED_ALIAS);
  else setLinkAlias(link, `${OWN_ALIAS_PREFIX}${link.name}`);
}

/**
 * Gives an end of a container's veth pair the alias of its TAP, so that `ip link` shows which interfaces
 * belong together. Throws OverlaydError.
 */
export function markVethEnd(link: Link, tap: string): void {
  setLinkAlias(link, endpointAlias(tap));
}

/**
 * Finds a container's TAP in the current namespace, by the name that it was created with or by its MAC.
 * Returns undefined if several TAPs match, because a wrong guess would connect the interface to another
 * network. Throws OverlaydError.
 */
export function findEndpointTap(name: string, mac: number | undefined): Link | undefined {
  const taps = listLinks().filter(({ tap }) => tap?.hasOnlyVnetHeader === true);
  const marked = taps.find(({ alias }) => alias === endpointAlias(name));
  if (marked !== undefined) return marked;
  const [byMac, ...others] = taps.filter((link) => link.alias === '' && link.mac === mac);
  if (byMac !== undefined && others.length === 0) return byMac;
  return taps.find((link) => link.name === name && isOwnTap(link));
}
