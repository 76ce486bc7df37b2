/** Converts between IP address text and struct sockaddr_in or sockaddr_in6. ip(7), ipv6(7). */
import { MAPPED_PREFIX, bytesToIp, ipToBytes } from '../../../proto/address.ts';
import { OverlaydError } from '../base/errors.ts';
import { AF_INET, AF_INET6 } from './libc.ts';

const SOCKADDR_IN_SIZE = 16;
const SOCKADDR_IN6_SIZE = 28;

/** The address family of an IP address. Throws OverlaydError if the text is not an address. */
export function addressFamily(ip: string): typeof AF_INET | typeof AF_INET6 {
  return parse(ip).length === 4 ? AF_INET : AF_INET6;
}

export function sockaddr(ip: string, port: number): Uint8Array {
  const address = parse(ip);
  const v4 = address.length === 4;
  const bytes = new Uint8Array(v4 ? SOCKADDR_IN_SIZE : SOCKADDR_IN6_SIZE);
  const view = new DataView(bytes.buffer);
  view.setUint16(0, v4 ? AF_INET : AF_INET6, true);
  view.setUint16(2, port);
  bytes.set(address, v4 ? 4 : 8);
  return bytes;
}

/** Parses a sockaddr. Returns undefined if it is neither IPv4 nor IPv6. */
export function readSockaddr(bytes: Uint8Array): { readonly ip: string; readonly port: number } | undefined {
  if (bytes.length < SOCKADDR_IN_SIZE) return undefined;
  const view = new DataView(bytes.buffer, bytes.byteOffset, bytes.length);
  const family = view.getUint16(0, true);
  const port = view.getUint16(2);
  if (family === AF_INET) return { ip: ipText(bytes.subarray(4, 8)), port };
  if (family !== AF_INET6 || bytes.length < SOCKADDR_IN6_SIZE) return undefined;
  return { ip: ipText(bytes.subarray(8, 24)), port };
}

/** 16 bytes; IPv4 as ::ffff:a.b.c.d. */
export function ipBytes(ip: string): Uint8Array {
  const address = parse(ip);
  return address.length === 4 ? Uint8Array.of(...MAPPED_PREFIX, ...address) : address;
}

/** The reverse of `ipBytes`: dotted IPv4 for an IPv4-mapped address, otherwise compressed lower-case IPv6. */
export function ipText(bytes: Uint8Array): string {
  return bytesToIp(bytes)!;
}

/** The zone that Node appends to a link-local address is ignored. */
function parse(ip: string): Uint8Array {
  const bytes = ipToBytes(ip.includes(':') ? ip.split('%', 1)[0]! : ip);
  if (bytes !== undefined) return bytes;
  throw new OverlaydError('OVL_ADDRESS', `"${ip}" is not an IP address`, { exitCode: 2 });
}
