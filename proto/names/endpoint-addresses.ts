/** Addresses that a name stands for: those that Docker gave its containers, not what they were seen to use besides. */
import { ENDPOINT_NAME_MAX_BYTES } from '../state/values/endpoint.ts';
import type { Winner } from '../view/network-table.ts';

/** Good on their own link only: no answer for a name. */
const LINK_LOCAL = /^(169\.254\.|fe[89ab])/;

/** Undefined: no endpoint has the name. Those of hosts that are gone count while there is no other. */
export function endpointAddresses(endpoints: readonly Winner[]): readonly string[] | undefined {
  if (endpoints.length === 0) return undefined;
  const live = endpoints.filter(({ held }) => !held);
  return (live.length > 0 ? live : endpoints).flatMap(({ ips }) =>
    // The first release does not say which are given.
    ips
      .filter(
        ({ ip, isAssigned, isFirstRelease = false }) =>
          (isAssigned || isFirstRelease) && !LINK_LOCAL.test(ip),
      )
      .map(({ ip }) => ip),
  );
}

/** The name for a reverse lookup of one of an endpoint's addresses. */
export function endpointName(endpoint: Winner | undefined, ip: string): string | undefined {
  if (endpoint === undefined || endpoint.name === '') return undefined;
  if (endpointAddresses([endpoint])?.includes(ip) !== true) return undefined;
  const { name, aliases = [] } = endpoint;
  // The record cuts a long name, and the whole name is among the aliases.
  const isCut = name.length === ENDPOINT_NAME_MAX_BYTES;
  return (isCut && aliases.find((alias) => alias.startsWith(name.toLowerCase()))) || name;
}
