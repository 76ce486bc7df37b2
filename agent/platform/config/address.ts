/**
 * Strict parsing of IP addresses and MACs into one canonical spelling.
 *
 * Canonical is dotted IPv4 without leading zeros, or compressed lower-case IPv6. Parsers return undefined for
 * invalid text.
 */
import { isIPv4, isIPv6 } from 'node:net';
import ipaddr from 'ipaddr.js';
import { formatIp, ipToBytes } from '../../../proto/address.ts';
import { dropOldest } from '../../../proto/maps.ts';
import { canonicalCidr } from '../../../proto/prefix.ts';

export function canonicalIp(text: string): string | undefined {
  const bytes = ipToBytes(text);
  return bytes && formatIp(bytes);
}

export function ipFamily(ip: string): 4 | 6 {
  return isIPv4(ip) ? 4 : 6;
}

/**
 * The kind of an address, as ipaddr.js names it: `unicast`, `private`, `loopback`, `linkLocal`, `multicast`,
 * `unspecified`, …
 */
export function ipKind(ip: string): string {
  const bytes = ipToBytes(ip);
  return bytes === undefined ? 'invalid' : ipaddr.fromByteArray([...bytes]).range();
}

const PRIVATE_KINDS: ReadonlySet<string> = new Set([
  'private',
  'carrierGradeNat',
  'uniqueLocal',
  'linkLocal',
  'loopback',
]);

/** The results of `isPrivateIp`, which is called for each member and each gossip packet. */
const privateIps = new Map<string, boolean>();
const PRIVATE_IPS_MAX = 8_192;

/** Whether the address is valid only within a private network or a VPN. */
export function isPrivateIp(ip: string): boolean {
  dropOldest(privateIps, PRIVATE_IPS_MAX);
  return privateIps.getOrInsertComputed(ip, () => PRIVATE_KINDS.has(ipKind(ip)));
}

/** Lower-case with colons; undefined unless it is a unicast MAC address. */
export function canonicalMac(text: string): string | undefined {
  const mac = text.toLowerCase().replaceAll('-', ':');
  if (!/^[0-9a-f]{2}(:[0-9a-f]{2}){5}$/.test(mac) || mac === '00:00:00:00:00:00') return undefined;
  return Number.parseInt(mac.slice(0, 2), 16) % 2 === 1 ? undefined : mac;
}

/**
 * Parses `HOST`, `HOST:PORT` or `[IPV6]:PORT`; a bare IPv6 address is a host. Undefined for anything else.
 */
export function parseHostPort(text: string, defaultPort: number): { host: string; port: number } | undefined {
  if (isIPv6(text)) return { host: text, port: defaultPort };
  const match = /^(?:\[([^\]]+)\]|([^:[\]\s/]+))(?::(\d{1,5}))?$/.exec(text);
  const host = match?.[1] ?? match?.[2];
  if (match === null || host === undefined || (match[1] !== undefined && !isIPv6(match[1]))) return undefined;
  const port = match[3] === undefined ? defaultPort : Number(match[3]);
  return port < 1 || port > 65535 ? undefined : { host, port };
}

/** `HOST:PORT`, with brackets around IPv6. */
export function formatHostPort(host: string, port: number): string {
  return isIPv6(host) ? `[${host}]:${port}` : `${host}:${port}`;
}

export const ADVERTISE_VALUES = 'a unicast IP address, an interface name or a subnet';

/**
 * Returns the canonical form of an address, a subnet or an interface name for `advertise-addr`, or undefined
 * for an invalid value. A name must start with a letter, so that a mistyped address is not taken for one.
 */
export function parseAdvertise(text: string): string | undefined {
  const ip = canonicalIp(text);
  if (ip !== undefined)
    return ['unspecified', 'multicast', 'broadcast'].includes(ipKind(ip)) ? undefined : ip;
  return canonicalCidr(text) ?? (/^[A-Za-z][\w.-]{0,14}$/.test(text) ? text : undefined);
}
