/**
 * Interface settings by ioctl: index, MAC, MTU, up. netdevice(7); struct ifreq is 40 bytes, the
 * name first.
 *
 * Names are looked up in the network namespace of the calling thread; /sys would show the one it was mounted
 * in.
 */
import * as libc from './libc.ts';
import { readMac, writeMac } from './mac.ts';
import { systemError } from './system-error.ts';

const SIOCGIFFLAGS = 0x8913;
const SIOCSIFFLAGS = 0x8914;
const SIOCGIFMTU = 0x8921;
const SIOCSIFMTU = 0x8922;
export const SIOCSIFHWADDR = 0x8924;
export const SIOCGIFHWADDR = 0x8927;
const SIOCGIFINDEX = 0x8933;
const IFF_UP = 1;
const ARPHRD_ETHER = 1;
const IFREQ_SIZE = 40;
const IFREQ_VALUE = 16; // after the name: a union of flags, MTU and index
const NAME_MAX_BYTES = 15;

/** A struct ifreq for the interface `name`, with a value of zero. */
export function ifreq(name: string): Uint8Array {
  const request = new Uint8Array(IFREQ_SIZE);
  request.set(new TextEncoder().encode(name).subarray(0, NAME_MAX_BYTES));
  return request;
}

/** The name that the kernel has written into a request. */
export function ifreqName(request: Uint8Array): string {
  const end = request.indexOf(0);
  return new TextDecoder().decode(
    request.subarray(0, end < 0 || end > NAME_MAX_BYTES ? NAME_MAX_BYTES : end),
  );
}

/** The value field of a request; its width depends on the call. */
export function ifreqValue(request: Uint8Array): DataView {
  return new DataView(request.buffer, request.byteOffset + IFREQ_VALUE, IFREQ_SIZE - IFREQ_VALUE);
}

/** The same rule as the kernel's dev_valid_name. */
export function isInterfaceName(name: string): boolean {
  return (
    /^[^\s/:]+$/.test(name) && Buffer.byteLength(name) <= NAME_MAX_BYTES && name !== '.' && name !== '..'
  );
}

/** The interface's index, or undefined when there is no such interface. */
export function interfaceIndex(name: string): number | undefined {
  const request = ifreq(name);
  return control(SIOCGIFINDEX, request) ? ifreqValue(request).getInt32(0, true) : undefined;
}

/** The MAC as a 48-bit number. Undefined if the interface does not exist or is not Ethernet. */
export function interfaceMac(name: string): number | undefined {
  const request = ifreq(name);
  return control(SIOCGIFHWADDR, request) ? ifreqMac(request) : undefined;
}

/** The MAC that the kernel has written into a request; undefined if it is not an Ethernet address. */
export function ifreqMac(request: Uint8Array): number | undefined {
  const value = ifreqValue(request);
  return value.getUint16(0, true) === ARPHRD_ETHER ? readMac(value, 2) : undefined;
}

/** A request whose value is this MAC. */
export function ifreqOfMac(name: string, mac: number): Uint8Array {
  const request = ifreq(name);
  const value = ifreqValue(request);
  value.setUint16(0, ARPHRD_ETHER, true);
  writeMac(value, 2, mac);
  return request;
}

export function setInterfaceMac(name: string, mac: number): void {
  if (!control(SIOCSIFHWADDR, ifreqOfMac(name, mac)))
    throw systemError('OVL_LINK', `cannot set the MAC of ${name}`);
}

export function interfaceMtu(name: string): number {
  const request = ifreq(name);
  if (!control(SIOCGIFMTU, request)) throw systemError('OVL_LINK', `cannot read the MTU of ${name}`);
  return ifreqValue(request).getInt32(0, true);
}

export function setInterfaceMtu(name: string, mtu: number): void {
  const request = ifreq(name);
  ifreqValue(request).setInt32(0, mtu, true);
  if (!control(SIOCSIFMTU, request)) throw systemError('OVL_LINK', `cannot set the MTU of ${name} to ${mtu}`);
}

/** Returns true if the interface was down. */
export function setInterfaceUp(name: string): boolean {
  const request = ifreq(name);
  const flags = ifreqValue(request);
  if (!control(SIOCGIFFLAGS, request)) throw systemError('OVL_LINK', `cannot read the flags of ${name}`);
  const before = flags.getUint16(0, true);
  if ((before & IFF_UP) !== 0) return false;
  flags.setUint16(0, before | IFF_UP, true);
  if (!control(SIOCSIFFLAGS, request)) throw systemError('OVL_LINK', `cannot bring ${name} up`);
  return true;
}

/** Runs an interface ioctl, which works on any socket. Returns false on failure; see errno. */
function control(command: number, request: Uint8Array): boolean {
  const fd = libc.socket(libc.AF_INET, libc.SOCK_DGRAM | libc.SOCK_CLOEXEC, 0);
  if (fd < 0) throw systemError('OVL_SOCKET', 'cannot create a socket');
  const isDone = libc.ioctl(fd, command, request) === 0;
  libc.close(fd);
  return isDone;
}
