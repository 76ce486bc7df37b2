/**
 * Selects the addresses that an endpoint's name resolves to: its assigned addresses, not others learned from
 * its traffic.
 */
import { ENDPOINT_NAME_MAX_BYTES } from '../state/values/endpoint.ts';
import type { Winner } from '../view/network-table.ts';

/** Link-local addresses are valid only on their own link, so DNS responses omit them. */
const LINK_LOCAL = /^(169\.254\.|fe[89ab])/;

/**
 * Returns undefined for an empty list. Endpoints on hosts that are down count only if there is no other
 * endpoint.
 */
export function endpointAddresses(endpoints: readonly Winner[]): readonly string[] | undefined {
  if (endpoints.length === 0) return undefined;
  const live = endpoints.filter(({ held }) => !held);
  return (live.length > 0 ? live : endpoints).flatMap(({ ips }) =>
    ips.filter(({ ip, isAssigned }) => isAssigned && !LINK_LOCAL.test(ip)).map(({ ip }) => ip),
  );
}

/** The name for a reverse lookup of one of an endpoint's addresses. */
export function endpointName(endpoint: Winner | undefined, ip: string): string | undefined {
  if (endpoint === undefined || endpoint.name === '') return undefined;
  if (endpointAddresses([endpoint])?.includes(ip) !== true) return undefined;
  const { name, aliases = [] } = endpoint;
  // The endpoint record truncates a long name. The full name is among the aliases.
  const isCut = name.length === ENDPOINT_NAME_MAX_BYTES;
  return (isCut && aliases.find((alias) => alias.startsWith(name.toLowerCase()))) || name;
}
