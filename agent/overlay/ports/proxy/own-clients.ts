/**
 * Tells the proxied connections of this host's own clients from all others. They get a source address that
 * the kernel never chooses, and a NAT rule replaces it by the gateway address (../host-source.ts).
 */
import { ipFamily, ipKind } from '../../../platform/config/address.ts';
import type { Address, Client } from './proxy.ts';

export interface Destination {
  readonly ip: string;
  /** Absent for all ports of the address. */
  readonly port?: { readonly protocol: string; readonly number: number };
}

/** Plain data, which the main thread sends to the proxy thread. */
export interface OwnClientRules {
  readonly destinations: readonly Destination[];
  /** The source address in each family in which this host has it. An IPv6 address has its zone. */
  readonly sources: readonly string[];
}

export const NO_OWN_CLIENT_RULES: OwnClientRules = { destinations: [], sources: [] };

export class OwnClients {
  readonly #destinations: ReadonlyMap<string, string | undefined>;

  constructor({ destinations, sources }: OwnClientRules) {
    const sourceOf = (ip: string): string | undefined =>
      sources.find((each) => ipFamily(each) === ipFamily(ip));
    this.#destinations = new Map(destinations.map((each) => [destinationKey(each), sourceOf(each.ip)]));
  }

  /** The address from which the proxy connects for this client; undefined if the kernel chooses it. */
  sourceFor(client: Client, protocol: 'tcp' | 'udp', { ip, port: number }: Address): string | undefined {
    const source =
      this.#destinations.get(destinationKey({ ip })) ??
      this.#destinations.get(destinationKey({ ip, port: { protocol, number } }));
    return source !== undefined && isOwnClient(client, protocol) ? source : undefined;
  }
}

/**
 * An IPv6 datagram can arrive from outside with this host's own address as its source. With the kernel
 * setting route_localnet, so can an IPv4 datagram from 127.0.0.0/8, except from 127.0.0.1.
 */
export function isOwnClient({ ip, localIp }: Client, protocol: 'tcp' | 'udp'): boolean {
  const kind = ipKind(ip);
  if (kind === 'loopback') return protocol === 'tcp' || ip === '127.0.0.1' || ip === '::1';
  return kind !== 'invalid' && ip === localIp && (protocol === 'tcp' || ipFamily(ip) === 4);
}

export function destinationKey({ ip, port }: Destination): string {
  return port === undefined ? ip : `${ip} ${port.protocol} ${port.number}`;
}
