/**
 * Reads this host's routes, except default routes. An overlay network with the same addresses would take their traffic,
 * or would get none itself.
 *
 * The sources are /proc/self/net/route and ipv6_route (proc(5), net/ipv6/route.c). Their numbers are hexadecimal, and
 * IPv4 addresses are in the kernel's byte order.
 */
import { readFileSync } from 'node:fs';
import { bytesToIp } from '../../../proto/address.ts';
import { HOST_LINK } from '../../platform/config/defaults.ts';
import { procNetBytes } from '../../platform/io/proc-net.ts';

export interface LocalRoute {
  readonly cidr: string;
  /** `*` or `lo` for routes that reject traffic. */
  readonly device: string;
  /** The route has no gateway, so it leads to a LAN of this host. */
  readonly isConnected: boolean;
}

const IPV4_PATH = '/proc/self/net/route';
const IPV6_PATH = '/proc/self/net/ipv6_route';
const RTF_GATEWAY = 0x0002;
/** These flags mark routes to the host's own addresses. They are skipped, because the subnet has its own route. */
const RTF_ANYCAST = 0x0010_0000;
const RTF_LOCAL = 0x8000_0000;
/** Link-local and multicast addresses are on every interface. */
const EVERYWHERE = /^f(?:e[89ab]|f)/;

/** Reads a file. Tests replace it. */
type Read = (path: string) => string;

/** All routes except those that overlayd created. The list is empty if the kernel's tables cannot be read. */
export function localRoutes(read?: Read): LocalRoute[] {
  return allRoutes(read).filter(({ device }) => device !== HOST_LINK);
}

/** The destinations of the routes that overlayd created through the host link. */
export function hostLinkRoutes(): string[] {
  return allRoutes()
    .filter(({ device }) => device === HOST_LINK)
    .map(({ cidr }) => cidr);
}

/** The interfaces that have an IPv6 default route. */
export function ipv6DefaultDevices(read?: Read): string[] {
  const devices = rowsOf(IPV6_PATH, read).flatMap(([destination = '', prefix, , , , , , , , device = '']) =>
    /^0{32}$/.test(destination) && prefix === '00' && device !== 'lo' ? [device] : [],
  );
  return [...new Set(devices)];
}

function allRoutes(read?: Read): LocalRoute[] {
  return [...rowsOf(IPV4_PATH, read).flatMap(ipv4Route), ...rowsOf(IPV6_PATH, read).flatMap(ipv6Route)];
}

function rowsOf(path: string, read: Read = (file) => readFileSync(file, 'utf8')): string[][] {
  try {
    return read(path)
      .split('\n')
      .map((line) => line.trim().split(/\s+/));
  } catch {
    return [];
  }
}

function ipv4Route(row: readonly string[]): LocalRoute[] {
  const [device = '', destination = '', , flags = '', , , , mask = ''] = row;
  if (!/^[0-9A-F]{8}$/.test(destination) || !/^[0-9A-F]{8}$/.test(mask)) return [];
  const length = [...procNetBytes(mask)]
    .map((byte) => byte.toString(2).replaceAll('0', '').length)
    .reduce((a, b) => a + b);
  if (length === 0) return [];
  const isConnected = (Number.parseInt(flags, 16) & RTF_GATEWAY) === 0;
  return [{ cidr: `${procNetBytes(destination).join('.')}/${length}`, device, isConnected }];
}

function ipv6Route(row: readonly string[]): LocalRoute[] {
  const [destination = '', prefix = '', , , , , , , flagsText = '', device = ''] = row;
  if (!/^[0-9a-f]{32}$/.test(destination) || EVERYWHERE.test(destination)) return [];
  const length = Number.parseInt(prefix, 16);
  const flags = Number.parseInt(flagsText, 16);
  if (length === 0 || (flags & (RTF_LOCAL | RTF_ANYCAST)) !== 0) return [];
  const cidr = `${bytesToIp(Buffer.from(destination, 'hex'))}/${length}`;
  return [{ cidr, device, isConnected: (flags & RTF_GATEWAY) === 0 }];
}
