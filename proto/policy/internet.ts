/**
 * Defines `internet` for policy, `dns:` rules and egress hosts: the public addresses, without the metadata
 * services of clouds, the LANs of this host and the addresses of the cluster's hosts.
 */
import { addressOf, formatPrefix, isWithin, parsePrefix, parsePrefixOrIp, prefixAround } from '../prefix.ts';

/** The addresses around one host that do not belong to `internet`, although they may be public. */
export interface HostSurroundings {
  /** The addresses of hosts. */
  readonly hosts: readonly string[];
  /** The result of `publicLans` for this host. */
  readonly lans: readonly string[];
}

/** Containers use these among themselves: unspecified, multicast, broadcast and IPv6 link-local addresses. */
export const ON_LINK = ['0.0.0.0/32', '224.0.0.0/4', '255.255.255.255/32', '::/128', 'ff00::/8', 'fe80::/10'];

/** The link-local ranges, and the addresses outside them at which clouds serve a machine's credentials. */
export const MACHINE_LOCAL = [
  '169.254.0.0/16',
  'fe80::/10',
  '100.100.100.200/32', // Alibaba Cloud
  'fd00:100::100:200/128', // Alibaba Cloud
  'fd00:ec2::/32', // AWS
  '168.63.129.16/32', // Azure
  '64:ff9b::a83f:8110/128', // Azure via NAT64, which translates only public addresses (RFC 6052, section 3.1)
  'fd20:ce::254/128', // Google Cloud
  'fd00:a9fe:a9fe::1/128', // Linode
  '192.0.0.192/32', // Oracle Cloud
  'fd00:c1::a9fe:a9fe/128', // Oracle Cloud
  'fd00:42::42/128', // Scaleway
];

/**
 * The ranges that are not globally reachable and may lead to a service nearby (RFC 6890). The two translation
 * prefixes embed IPv4 addresses, private ones too (RFC 8215, RFC 3056).
 */
const PRIVATE = [
  '0.0.0.0/8',
  '10.0.0.0/8',
  '100.64.0.0/10',
  '127.0.0.0/8',
  '172.16.0.0/12',
  '192.0.0.0/24',
  '192.168.0.0/16',
  '240.0.0.0/4',
  '::1/128',
  '64:ff9b:1::/48',
  '2002::/16',
  'fc00::/7',
  'fec0::/10',
];

/** The prefixes that belong to `internet` on no host. */
const NOT_PUBLIC = [...new Set([...ON_LINK, ...MACHINE_LOCAL, ...PRIVATE])];
const PARSED_NOT_PUBLIC = NOT_PUBLIC.map((cidr) => parsePrefix(cidr)!);

/** An IPv6 LAN has this length even if DHCPv6 has assigned a single address. */
const IPV6_LAN_LENGTH = 64;

/** The prefixes and addresses that `internet` lacks on a host. */
export function notInternet({ hosts, lans }: HostSurroundings): string[] {
  return [...NOT_PUBLIC, ...lans, ...hosts];
}

/** Whether the address or prefix can belong to `internet` on some host. */
export function isPublic(text: string): boolean {
  const prefix = parsePrefixOrIp(text);
  return prefix !== undefined && !PARSED_NOT_PUBLIC.some((each) => isWithin(prefix, each));
}

/** The sorted public subnets of a host's interfaces. `own` has their addresses in CIDR notation. */
export function publicLans(own: readonly string[]): string[] {
  const lans = own.flatMap((cidr) => {
    const prefix = parsePrefix(cidr);
    if (prefix === undefined) return [];

    const { family, address, length } = prefix;
    const lanLength = family === 6 ? Math.min(length, IPV6_LAN_LENGTH) : length;
    const lan = formatPrefix(prefixAround({ family, value: address }, lanLength));
    return isPublic(addressOf(cidr)) ? lan : [];
  });
  return [...new Set(lans)].sort();
}
