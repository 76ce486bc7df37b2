/**
 * Opens the TAP interface: either the macvlan parent that containers are attached to, or the interface of a
 * single container.
 *
 * Kernel: Documentation/networking/tuntap.rst, include/uapi/linux/if_tun.h, virtio_net_hdr (virtio 1.2
 * §5.1.6). Invariants: persistent, so that containers keep their interfaces when the daemon dies; every read
 * and write has a 12-byte virtio_net_hdr; descriptors are non-blocking; a failed open leaves nothing behind.
 * Frames are read and written by the packet loop.
 * The npm package tuntap2 is no alternative: it has no virtio-net header (so no segmentation offload) and no
 * persistent TAPs.
 */
import { close } from 'node:fs';
import { promisify } from 'node:util';
import { OverlaydError } from '../../base/errors.ts';
import { setting } from '../../base/setting.ts';
import { interfaceMtu, isInterfaceName, setInterfaceMtu, setInterfaceUp } from '../ifreq.ts';
import * as libc from '../libc.ts';
import { readLink, setGsoMaxSegs, setQueueLength } from '../netlink/links.ts';
import type { Link } from '../netlink/links.ts';
import { inNamespace, inNamespaceOf } from '../netns.ts';
import { systemError } from '../system-error.ts';
import { attachTap } from './tap-attach.ts';
import { isolateExistingTap, isolateNewTap, keepIsolated, removeLinkLocal } from './tap-isolation.ts';
import { ENDPOINT_QUEUE_FRAMES, QUEUE_FRAMES, findEndpointTap, isOwnTap, markTap } from './tap-ownership.ts';
import * as tun from './tun.ts';

const closeFd = promisify(close);

const ETHERNET_HEADER_SIZE = 14;
const VXLAN_HEADER_SIZE = 8;
const UDP_PAYLOAD_MAX = 65_507;
/** GSO_MAX_SEGS of the kernel: no limit. */
export const GSO_MAX_SEGS = 65_535;

export interface TapRequest {
  readonly name: string;
  readonly mtu: number;
  /**
   * Accept super-frames and partial checksums. If false, the kernel delivers complete frames of at most MTU +
   * 14 bytes.
   */
  readonly offload: boolean;
  readonly persist: boolean;
  /**
   * Set for the TAP of a single container. Such a TAP is left down, because this host would send frames from
   * it.
   */
  readonly endpoint?: EndpointTap;
  /** True for the TAP between the host and the packet core, whose addresses and routes overlayd sets. */
  readonly isHostLink?: boolean;
  /** The descriptor that the previous run has passed, if any. `openTap` takes ownership of it. */
  readonly inherited?: number | undefined;
}

export interface EndpointTap {
  /** The MAC as a 48-bit number. */
  readonly mac?: number;
  /**
   * The maximum number of segments in the container's super-frames. It is set on the TAP itself, because the
   * container's stack sends directly through it. For a TAP with macvlan children, see tap-children.ts.
   */
  readonly gsoMaxSegs: number;
  /** The path of the namespace that the TAP has been moved to. The TAP must exist there, under any name. */
  readonly netns?: string;
}

export interface Tap {
  readonly name: string;
  readonly index: number;
  readonly mtu: number;
  readonly fd: number;
  readonly offload: boolean;
  readonly udpOffload: boolean;
  readonly existed: boolean;
  /** False for a TAP that the operator created. overlayd never deletes such a TAP. */
  readonly isOwn: boolean;
  /** Remarks for the log about how the TAP was opened. */
  readonly notes: readonly string[];
}

/** Opens the TAP, or attaches to the one left by an earlier run, and brings it up. Throws OverlaydError. */
export function openTap(request: TapRequest): Tap {
  if (!isInterfaceName(request.name)) {
    throw new OverlaydError('OVL_TAP_NAME', `"${request.name}" is not a valid interface name`, {
      hint: 'Use at most 15 characters, without spaces, "/" and ":".',
      exitCode: 2,
    });
  }
  const { endpoint } = request;
  const netns = endpoint?.netns;
  if (netns === undefined) return open(request, readLink(request.name));
  return inNamespace(netns, () => {
    const link = endpointTapIn(netns, request.name, endpoint?.mac);
    return open({ ...request, name: link.name }, link);
  });
}

/**
 * Attaches a descriptor to the TAP that overlayd created as `name` and that is now in a container. It creates
 * and configures nothing. Throws OverlaydError.
 */
export function attachEndpointTap(netns: string, name: string, mac: number): number {
  return inNamespace(netns, () => {
    const link = endpointTapIn(netns, name, mac);
    return attachTap({ name: link.name, isEndpoint: true }, link);
  });
}

function endpointTapIn(netns: string, name: string, mac: number | undefined): Link {
  const link = findEndpointTap(name, mac);
  if (link !== undefined) return link;
  throw new OverlaydError('OVL_TAP_GONE', `TAP ${name} is not in the network namespace ${netns}`, {
    hint: 'Start the container again, or disconnect and connect it.',
    details: { tap: name, netns },
  });
}

function open(request: TapRequest, existing: Link | undefined): Tap {
  if (request.isHostLink === true && existing !== undefined && !isOwnTap(existing)) {
    throw new OverlaydError(
      'OVL_TAP_BUSY',
      `interface ${request.name} exists, and overlayd did not create it`,
      {
        hint: `Rename or delete that interface, or set ${setting('host-link', 'off')}.`,
        details: { tap: request.name },
      },
    );
  }
  const fd =
    inheritedTap(request) ?? attachTap({ ...request, isEndpoint: request.endpoint !== undefined }, existing);
  try {
    return configure(request, existing, fd);
  } catch (error) {
    closeTapSync(fd, existing === undefined);
    throw error;
  }
}

/** Closes the inherited descriptor and returns undefined if its TAP was deleted or renamed. */
function inheritedTap({ name, inherited }: TapRequest): number | undefined {
  if (inherited === undefined || tun.attachedName(inherited) === name) return inherited;
  libc.close(inherited);
  return undefined;
}

/**
 * Deletes a TAP on this host that an earlier run created. Any other interface of that name stays. Throws
 * OverlaydError.
 */
export async function removeLeftoverTap(name: string): Promise<void> {
  const link = readLink(name);
  if (link === undefined || !isOwnTap(link)) return;
  await closeTap({ fd: attachTap({ name, isEndpoint: false }, link), isOwn: true }, true);
}

/**
 * Closes the descriptor on Node's thread pool, because closing it takes the interface down, which takes
 * 20 ms on a busy machine. A persistent TAP and its children remain, unless `remove` is set.
 */
export async function closeTap({ fd, isOwn }: Pick<Tap, 'fd' | 'isOwn'>, remove: boolean): Promise<void> {
  if (remove && isOwn) tun.setPersistent(fd, false);
  await closeFd(fd);
}

/**
 * Sets the MTU of a TAP, even if it has been moved or renamed. In another namespace this needs CAP_SYS_ADMIN:
 * rtnetlink can read interfaces of another namespace (IFLA_TARGET_NETNSID) but cannot change them, and a tun
 * descriptor has no ioctl for the MTU. Throws OverlaydError.
 */
export function setTapMtu({ name, fd }: Pick<Tap, 'name' | 'fd'>, mtu: number): void {
  const there = tun.attachedName(fd);
  if (there === undefined) throw systemError('OVL_LINK', `cannot find TAP ${name}`);
  const namespace = tun.namespaceOf(fd);
  if (namespace === undefined) {
    // A container's TAP may have the name of one of the host's interfaces, such as eth0.
    const link = readLink(there);
    if (link?.tap === undefined || link.mac !== tun.macOf(fd))
      throw new OverlaydError('OVL_NETNS_DENIED', `cannot find the network namespace of TAP ${name}`);
    changeMtu(there, mtu);
    return;
  }
  try {
    inNamespaceOf(namespace, `of TAP ${name}`, () => changeMtu(there, mtu));
  } finally {
    libc.close(namespace);
  }
}

/** Returns the previous MTU. */
function changeMtu(name: string, mtu: number): number {
  const previousMtu = interfaceMtu(name);
  if (previousMtu === mtu) return previousMtu;
  setInterfaceMtu(name, mtu);
  const link = readLink(name);
  if (link !== undefined) keepIsolated(link, previousMtu);
  return previousMtu;
}

/**
 * The number of segments of a super-frame that fit one UDP_SEGMENT send, with one datagram per segment. The
 * second argument is the encryption overhead per datagram.
 */
export function gsoMaxSegments(mtu: number, encrypt = 0): number {
  return Math.max(
    1,
    Math.floor(UDP_PAYLOAD_MAX / (mtu + ETHERNET_HEADER_SIZE + VXLAN_HEADER_SIZE + encrypt)),
  );
}

/** Closes the descriptor synchronously. With `remove`, the TAP is deleted too. */
export function closeTapSync(fd: number, remove: boolean): void {
  if (remove) tun.setPersistent(fd, false);
  libc.close(fd);
}

function configure(request: TapRequest, existing: Link | undefined, fd: number): Tap {
  const { name, mtu } = request;
  const link = existing ?? readLink(name);
  if (link === undefined)
    throw new OverlaydError('OVL_TAP_ATTACH', `TAP ${name} disappeared while overlayd was opening it`);
  const { index } = link;
  const existed = existing !== undefined;
  const isInContainer = request.endpoint?.netns !== undefined;
  const isOwn = !existed || isInContainer || isOwnTap(link);
  // Docker has renamed a TAP that is in a container, so its alias would get the wrong name.
  if (!isInContainer) markTap(link, isOwn);
  const notes: string[] = [];
  const accepted = prepareQueue(request, name, fd, notes);

  const previousMtu = changeMtu(name, mtu);
  if (existed && previousMtu !== mtu) notes.push(`${name}: MTU changed from ${previousMtu} to ${mtu}`);
  if (request.isHostLink === true) removeLinkLocal(link);
  else if (request.endpoint === undefined) {
    if (!existed) isolateNewTap(link);
    else if (isolateExistingTap(link))
      notes.push(
        `${name}: this host has no configured address on it, so IPv6 autoconfiguration was turned off`,
      );
  }
  // If another program left a lower limit on a TAP with children, the kernel would split their super-frames:
  // see tap-children.ts.
  const gsoError = setGsoMaxSegs(index, request.endpoint?.gsoMaxSegs ?? GSO_MAX_SEGS);
  if (gsoError !== undefined) notes.push(`${name}: gso_max_segs not set (${gsoError})`);
  const queueError = setQueueLength(
    index,
    request.endpoint === undefined ? QUEUE_FRAMES : ENDPOINT_QUEUE_FRAMES,
  );
  if (queueError !== undefined)
    notes.push(`${name}: txqueuelen not set (${queueError}), so bursts may be lost`);
  if (request.endpoint === undefined) setInterfaceUp(name);
  else if (request.endpoint.mac !== undefined) tun.setMac(fd, name, request.endpoint.mac);

  // This is the last step, so that a new TAP disappears again if an earlier step fails.
  if (request.persist && !tun.setPersistent(fd, true)) {
    throw systemError('OVL_TAP_ATTACH', `cannot make ${name} persistent`);
  }
  return { name, index, mtu, fd, ...accepted, existed, isOwn, notes };
}

/** Applies the settings that the descriptor needs, whether it was opened in this run or inherited. */
export function prepareQueue(
  { offload: wanted }: Pick<TapRequest, 'offload'>,
  name: string,
  fd: number,
  notes: string[],
): Pick<Tap, 'offload' | 'udpOffload'> {
  tun.setVnetHeader(fd, name);
  const accepted = tun.setOffload(fd, wanted);
  if (wanted && !accepted.offload)
    notes.push(`${name}: the kernel refuses segmentation offload, so throughput is lower`);
  return accepted;
}
