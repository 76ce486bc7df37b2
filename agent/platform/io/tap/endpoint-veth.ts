/**
 * Gives a container a veth pair, and keeps the container's TAP on this host. The fast path needs this,
 * because it attaches its filter to an interface of the host.
 *
 *   container end (ovcID, renamed in the container) ═══ host end (ovhID) ─── veth-filters.ts ─── TAP (ovlID)
 *
 * The host end and the TAP are brought up last. So if one of them is down, an earlier run may have died
 * during the set-up, and the set-up is repeated. Otherwise a new run only attaches to the TAP, which needs
 * neither CAP_BPF nor CAP_SYS_ADMIN.
 *
 * The TAP's MTU records that of the container end. The host end has the largest MTU, because the kernel would
 * silently drop a frame above it, whereas the packet core answers with "fragmentation needed".
 */
import { existsSync } from 'node:fs';
import { OverlaydError } from '../../base/errors.ts';
import type { DescriptorStore } from './descriptor-store.ts';
import { openStoredTap, takeTap } from './held-tap.ts';
import type { StoredTapRequest } from './held-tap.ts';
import { interfaceMtu, setInterfaceMtu, setInterfaceUp } from '../ifreq.ts';
import { deleteLink, deleteLinkSync, readLink, setGsoMaxSegs } from '../netlink/links.ts';
import type { Link } from '../netlink/links.ts';
import { inNamespace } from '../netns.ts';
import { GSO_MAX_SEGS, closeTapSync, openTap, setTapMtu } from './tap.ts';
import type { Tap } from './tap.ts';
import { ISOLATED_GROUP, isolateNewTap } from './tap-isolation.ts';
import { isOwnTap, markVethEnd } from './tap-ownership.ts';
import { createVeth, findVethPeer } from '../netlink/veth.ts';
import { HOST_END_MAC, attachVethFilters, hasVethFilters } from '../bpf/veth-filters.ts';

const [TAP_PREFIX, HOST_END_PREFIX, CONTAINER_END_PREFIX] = ['ovl', 'ovh', 'ovc'];
/** ETH_MAX_MTU. */
export const HOST_END_MTU = 65_535;

/** The settings of the container end that change with the network's MTU. */
export interface ContainerEndSettings {
  readonly mtu: number;
  readonly gsoMaxSegs: number;
  /** The path of the container's network namespace, once the endpoint is attached. */
  readonly netns: string | undefined;
}

export interface VethRequest extends Omit<StoredTapRequest, 'endpoint' | 'isHostLink'>, ContainerEndSettings {
  readonly mac: number | undefined;
  /**
   * True for a new endpoint. A pair that has its names is then replaced, because it leads to another
   * container.
   */
  readonly isNew: boolean;
}

export interface VethTap {
  readonly tap: Tap;
  readonly hostEnd: Pick<Link, 'name' | 'index'>;
}

/** True if the names of a veth pair can be derived from this name of a TAP. */
export function canHaveVeth(tap: string): boolean {
  return tap.startsWith(TAP_PREFIX);
}

/** The name of the container end while it is on this host. */
export function containerEndName(tap: string): string {
  return CONTAINER_END_PREFIX + tap.slice(TAP_PREFIX.length);
}

function hostEndName(tap: string): string {
  return HOST_END_PREFIX + tap.slice(TAP_PREFIX.length);
}

/**
 * True if overlayd created the interface as a host end. Unlike an alias, the group is set in the request that
 * creates it.
 */
export function isHostEnd({ name, kind, group }: Link): boolean {
  return kind === 'veth' && group === ISOLATED_GROUP && name.startsWith(HOST_END_PREFIX);
}

/** The host end that belongs to the TAP with this name, if it exists. Throws OverlaydError. */
export function findHostEnd(tap: string): Link | undefined {
  const link = canHaveVeth(tap) ? readLink(hostEndName(tap)) : undefined;
  return link !== undefined && isHostEnd(link) ? link : undefined;
}

/**
 * Deletes the veth pair that belongs to the TAP with this name, wherever its container end is. Rejects with
 * OverlaydError.
 */
export async function removeVeth(tap: string): Promise<void> {
  const hostEnd = findHostEnd(tap);
  if (hostEnd !== undefined) await deleteLink(hostEnd);
}

/**
 * Opens the TAP, and creates those interfaces and filters that are missing. With `keepsQueue` its descriptor
 * is stored, because a TAP without an open descriptor drops all frames. Throws OverlaydError and then leaves
 * nothing new behind.
 */
export function openVethTap(request: VethRequest, store: DescriptorStore): VethTap {
  const { name, mac, netns } = request;
  const existing = readLink(name);
  if (existing !== undefined && !isOwnTap(existing)) throw nameTaken(name);
  if (netns !== undefined && findHostEnd(name) === undefined) throw vethGone(name, netns);
  const mtu = existing === undefined || request.isNew ? request.mtu : interfaceMtu(name);
  // With a lower limit than the container end's, the kernel would split the container's super-frames in front
  // of the TAP.
  const endpoint = { gsoMaxSegs: GSO_MAX_SEGS, ...(mac !== undefined && { mac }) };
  const wanted = { ...request, mtu, endpoint };
  const tap = request.keepsQueue
    ? openStoredTap(wanted, store)
    : openTap({ ...wanted, inherited: takeTap(store, name) });
  try {
    const hostEnd = connect(request);
    return { tap: tap.mtu === request.mtu ? tap : withWantedMtu(tap, request), hostEnd };
  } catch (error) {
    if (request.keepsQueue) store.drop(name);
    closeTapSync(tap.fd, !tap.existed);
    throw error;
  }
}

/**
 * Changes the container end and then the TAP. In the container this needs CAP_SYS_ADMIN. Throws
 * OverlaydError.
 */
export function setVethMtu(tap: Pick<Tap, 'name' | 'fd'>, settings: ContainerEndSettings): void {
  const { mtu, gsoMaxSegs, netns } = settings;
  const hostEnd = findHostEnd(tap.name);
  const notFound = (): OverlaydError =>
    new OverlaydError(
      'OVL_NETNS_DENIED',
      `cannot find the network namespace of ${containerEndName(tap.name)}`,
    );
  const change = (): void => {
    const containerEnd = hostEnd && findVethPeer(hostEnd);
    if (containerEnd === undefined) throw notFound();
    setInterfaceMtu(containerEnd.name, mtu);
    setGsoMaxSegs(containerEnd.index, gsoMaxSegs);
  };
  if (hostEnd?.parent !== undefined) change();
  else if (netns !== undefined && existsSync(netns)) inNamespace(netns, change);
  else throw notFound();
  setTapMtu(tap, mtu);
}

/** Returns the host end of a pair that is joined to the open TAP. */
function connect(request: VethRequest): Link {
  const { name, mac, mtu } = request;
  const existing = findHostEnd(name);
  if (existing !== undefined && !request.isNew) return join(existing, request);
  if (existing !== undefined) deleteLinkSync(existing);
  createVeth(
    { name: hostEndName(name), mac: HOST_END_MAC, mtu: HOST_END_MTU, group: ISOLATED_GROUP },
    { name: containerEndName(name), mac, mtu },
  );
  const created = mustRead(hostEndName(name));
  try {
    return join(created, request);
  } catch (error) {
    deleteLinkSync(created);
    throw error;
  }
}

function join(hostEnd: Link, { name, gsoMaxSegs }: VethRequest): Link {
  const tap = mustRead(name);
  const indexes = { hostEnd: hostEnd.index, tap: tap.index };
  if (hostEnd.isUp && tap.isUp && hasVethFilters(indexes)) return hostEnd;
  if (hostEnd.parent !== undefined) {
    markVethEnd(mustRead(containerEndName(name)), name);
    setGsoMaxSegs(hostEnd.parent, gsoMaxSegs);
  }
  markVethEnd(hostEnd, name);
  attachVethFilters(indexes);
  for (const link of [hostEnd, tap]) {
    isolateNewTap(link);
    setInterfaceUp(link.name);
  }
  return hostEnd;
}

function withWantedMtu(tap: Tap, request: VethRequest): Tap {
  const { name, mtu: wanted } = request;
  try {
    setVethMtu(tap, request);
    return {
      ...tap,
      mtu: wanted,
      notes: [...tap.notes, `${name}: MTU changed from ${tap.mtu} to ${wanted}`],
    };
  } catch (error) {
    const { message } = error as Error;
    const note = `${name}: MTU stays ${tap.mtu} instead of ${wanted} until its container is restarted (${message})`;
    return { ...tap, notes: [...tap.notes, note] };
  }
}

function mustRead(name: string): Link {
  const link = readLink(name);
  if (link !== undefined) return link;
  throw new OverlaydError('OVL_LINK', `interface ${name} disappeared while overlayd was setting it up`);
}

function nameTaken(tap: string): OverlaydError {
  return new OverlaydError('OVL_TAP_BUSY', `interface ${tap} exists, and overlayd did not create it`, {
    hint: 'Rename or delete that interface.',
    details: { tap },
  });
}

function vethGone(tap: string, netns: string): OverlaydError {
  const message = `the veth pair between TAP ${tap} and the network namespace ${netns} was deleted`;
  return new OverlaydError('OVL_TAP_GONE', message, {
    hint: 'Start the container again, or disconnect and connect it.',
    details: { tap, netns },
  });
}
