/** Lists the networks on which the DNS queries of a network namespace are looked up, in search order. */
import type { NamedNetwork } from '../../../proto/names/lookup.ts';
import type { Container, Endpoint, SearchedNetwork } from '../endpoints/endpoint.ts';

export interface NameSources {
  readonly networks: { find(id: string): { readonly name: string } | undefined };
  /** Looks up names and addresses on an overlay network, which is given by its name. */
  readonly services: {
    resolve(network: string, name: string, routedVni: number | undefined): readonly string[] | undefined;
    reverse(network: string, ip: string): string | undefined;
  };
}

/** `endpoints` are those of the namespace. The order is alphabetical unless the runtime has given one. */
export function searchedNetworks(
  endpoints: readonly Endpoint[],
  container: Container | undefined,
  { networks, services }: NameSources,
): NamedNetwork[] {
  return (container?.searchOrder ?? alphabeticalOrder(endpoints, networks)).map((network): NamedNetwork => {
    if ('names' in network)
      return { ...network, addresses: (name) => (network.names.has(name) ? 'upstream' : undefined) };
    const routedVni = endpoints.find(({ id }) => id === network.endpoint)?.servicesVni;
    return {
      ...network,
      addresses: (name) => services.resolve(network.overlay, name, routedVni),
      nameOf: (ip) => services.reverse(network.overlay, ip),
    };
  });
}

function alphabeticalOrder(
  endpoints: readonly Endpoint[],
  networks: NameSources['networks'],
): SearchedNetwork[] {
  return endpoints
    .flatMap(({ id, network, networkName }) => {
      const overlay = networks.find(network)?.name;
      return overlay === undefined ? [] : { name: networkName ?? overlay, overlay, endpoint: id };
    })
    .sort(byName);
}

export function byName(a: { readonly name: string }, b: { readonly name: string }): number {
  return a.name < b.name ? -1 : 1;
}
