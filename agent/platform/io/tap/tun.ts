/**
 * The ioctls of a tun descriptor. They work even if the interface has been moved to another namespace or
 * renamed.
 *
 * Kernel: Documentation/networking/tuntap.rst, include/uapi/linux/if_tun.h.
 */
import {
  SIOCGIFHWADDR,
  SIOCSIFHWADDR,
  ifreq,
  ifreqMac,
  ifreqName,
  ifreqOfMac,
  ifreqValue,
} from '../ifreq.ts';
import * as libc from '../libc.ts';
import { systemError } from '../system-error.ts';

export const TUN_DEVICE = '/dev/net/tun';
const TUNSETIFF = 0x400454ca;
const TUNSETPERSIST = 0x400454cb;
const TUNSETOFFLOAD = 0x400454d0; // takes its argument by value
const TUNSETVNETHDRSZ = 0x400454d8;
const TUNSETQUEUE = 0x400454d9;
const TUNGETFEATURES = 0x800454cf;
const TUNGETIFF = 0x800454d2;
const TUNGETDEVNETNS = 0x54e3;
const IFF_TAP = 0x0002;
/**
 * With a full queue the kernel leaves frames to the interface's qdisc, where they count against their
 * socket's buffer: senders wait, as on a network card, instead of losing them. Linux 7.2; older kernels
 * ignore the bit.
 */
export const IFF_BACKPRESSURE = 0x0080;
export const IFF_MULTI_QUEUE = 0x0100;
const IFF_DETACH_QUEUE = 0x0400;
const IFF_NO_PI = 0x1000;
const IFF_VNET_HDR = 0x4000;
const TUN_F_CSUM_TSO = 0x01 | 0x02 | 0x04; // checksums, TCP segmentation over IPv4 and IPv6
const TUN_F_USO = 0x20 | 0x40; // UDP segmentation, Linux 6.2 and newer
/** The TUNSETIFF flags that determine the frame format of overlayd's TAPs. */
export const TAP_MODE = IFF_TAP | IFF_NO_PI | IFF_VNET_HDR;

/** virtio_net_hdr_v1. */
const VNET_HEADER_SIZE = 12;

/**
 * Whether this is a tun descriptor, even if its interface is gone. It uses an ioctl, because the device path
 * may have disappeared.
 */
export function isTun(fd: number): boolean {
  return libc.ioctl(fd, TUNGETFEATURES, new Uint8Array(4)) === 0;
}

/**
 * Attaches the descriptor to the TAP `name` in this namespace, and creates the TAP if needed. Returns false
 * on failure; see errno.
 */
export function attach(fd: number, name: string, mode: number): boolean {
  const request = ifreq(name);
  ifreqValue(request).setUint16(0, mode, true);
  return libc.ioctl(fd, TUNSETIFF, request) === 0;
}

/**
 * Stops the kernel from sending frames to this queue of a multi-queue TAP, and discards its waiting frames.
 * Unlike closing, this also works while other processes have the descriptor. It needs no capability.
 */
export function detach(fd: number): void {
  const request = ifreq('');
  ifreqValue(request).setUint16(0, IFF_DETACH_QUEUE, true);
  libc.ioctl(fd, TUNSETQUEUE, request);
}

/**
 * The name of the TAP that the descriptor is attached to. Undefined if the interface is gone, if its frame
 * format is not overlayd's, or if the queue was detached.
 */
export function attachedName(fd: number): string | undefined {
  const request = ifreq('');
  if (libc.ioctl(fd, TUNGETIFF, request) < 0) return undefined;
  const mode = ifreqValue(request).getUint16(0, true) & (TAP_MODE | IFF_DETACH_QUEUE);
  return mode === TAP_MODE ? ifreqName(request) : undefined;
}

/**
 * Opens the network namespace of the interface; the caller closes the descriptor. Returns undefined before
 * Linux 5.8.
 */
export function namespaceOf(fd: number): number | undefined {
  const namespace = libc.ioctlValue(fd, TUNGETDEVNETNS, 0);
  return namespace < 0 ? undefined : namespace;
}

/** Throws OverlaydError. */
export function setVnetHeader(fd: number, name: string): void {
  const size = new Uint8Array(Int32Array.of(VNET_HEADER_SIZE).buffer);
  if (libc.ioctl(fd, TUNSETVNETHDRSZ, size) === 0) return;
  throw systemError('OVL_TAP_ATTACH', `cannot set the vnet header size of ${name}`);
}

/**
 * Returns the offloads that the kernel accepted: all, all but UDP segmentation (kernels before 6.2), or none.
 */
export function setOffload(
  fd: number,
  wanted: boolean,
): { readonly offload: boolean; readonly udpOffload: boolean } {
  if (wanted) {
    for (const flags of [TUN_F_CSUM_TSO | TUN_F_USO, TUN_F_CSUM_TSO]) {
      if (libc.ioctlValue(fd, TUNSETOFFLOAD, flags) === 0)
        return { offload: true, udpOffload: (flags & TUN_F_USO) !== 0 };
    }
  }
  libc.ioctlValue(fd, TUNSETOFFLOAD, 0);
  return { offload: false, udpOffload: false };
}

/** A TAP that is not persistent is deleted when its last descriptor is closed. */
export function setPersistent(fd: number, isPersistent: boolean): boolean {
  return libc.ioctlValue(fd, TUNSETPERSIST, isPersistent ? 1 : 0) === 0;
}

/** The MAC of the interface (48 bits); undefined if the interface is gone. */
export function macOf(fd: number): number | undefined {
  const request = ifreq('');
  return libc.ioctl(fd, SIOCGIFHWADDR, request) === 0 ? ifreqMac(request) : undefined;
}

/** Sets the MAC of the interface (48 bits), unless it already has that MAC. Throws OverlaydError. */
export function setMac(fd: number, name: string, mac: number): void {
  if (macOf(fd) === mac) return;
  if (libc.ioctl(fd, SIOCSIFHWADDR, ifreqOfMac(name, mac)) < 0)
    throw systemError('OVL_LINK', `cannot set the MAC of ${name}`);
}
