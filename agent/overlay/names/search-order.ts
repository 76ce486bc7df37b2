/** Lists the networks on which the DNS queries of a network namespace are looked up, in search order. */
import type { NamedNetwork } from '../../../proto/names/lookup.ts';
import { identify } from '../../../proto/services/containers.ts';
import type { StateNode } from '../../../proto/state/interface.ts';
import type { Winner } from '../../../proto/view/network-table.ts';
import type {
  Container,
  Endpoint,
  SearchedNetwork,
  VirtualIpAccess,
  Workload,
} from '../endpoints/endpoint.ts';

export interface NameSources {
  readonly self: string;
  readonly rights: Pick<StateNode['rights'], 'isWorker' | 'mayUseNetwork'>;
  readonly networks: { find(id: string): { readonly name: string } | undefined };
  /** Looks up names and addresses on an overlay network, which is given by its name. */
  readonly services: {
    resolve(
      network: string,
      name: string,
      access: VirtualIpAccess,
      own?: readonly string[],
      client?: { readonly project: string; readonly ips: readonly string[] },
    ): readonly string[] | undefined;
    /** Whether a container of the Compose project has the name, or had it until it stopped. */
    isClaimed(network: string, name: string, project: string): boolean;
    reverse(network: string, ip: string): string | undefined;
    /** The endpoints that a name stands for, or all endpoints of the network. */
    endpoints(network: string, name?: string): readonly Winner[];
  };
}

/** `endpoints` are those of the namespace. The order is alphabetical unless the runtime has given one. */
export function searchedNetworks(
  endpoints: readonly Endpoint[],
  container: Container | undefined,
  { self, rights, networks, services }: NameSources,
): NamedNetwork[] {
  // A network of another driver belongs to this host, and no other worker can be given it.
  const lacks = (host: string, { overlay }: NamedNetwork): boolean =>
    host !== self && (overlay === undefined ? rights.isWorker(host) : !rights.mayUseNetwork(host, overlay));
  return (container?.searchOrder ?? alphabeticalOrder(endpoints, networks)).map((network): NamedNetwork => {
    if ('names' in network)
      return { ...network, addresses: (name) => (network.names.has(name) ? 'upstream' : undefined) };
    const endpoint = endpoints.find(({ id }) => id === network.endpoint);
    const { ips, workload } = endpoint ?? {};
    const project = workload && identify(workload).project;
    const client = project === undefined ? undefined : { project, ips: ips ?? [] };
    return {
      ...network,
      ownAddresses: ips,
      addresses: (name) =>
        services.resolve(
          network.overlay,
          name,
          accessOf(endpoint),
          hasName(workload, name) ? ips : undefined,
          client,
        ),
      nameOf: (ip) => services.reverse(network.overlay, ip),
      yieldsTo: (name, other) =>
        services.endpoints(network.overlay, name).every(({ owner }) => lacks(owner, other)),
      isOwnProjects: (name) => project !== undefined && services.isClaimed(network.overlay, name, project),
      isOtherProjects: (name) =>
        project !== undefined &&
        services
          .endpoints(network.overlay, name)
          .every((each) => (identify(each).project ?? project) !== project),
    };
  });
}

/** A macvlan container gets replies from its neighbours directly, so the core could not translate them. */
function accessOf(endpoint: Endpoint | undefined): VirtualIpAccess {
  if (endpoint === undefined || endpoint.link === 'shared') return 'none';
  return endpoint.servicesVni === undefined ? 'subnet' : 'also-former';
}

/** `name` is in lower case. */
function hasName(workload: Workload | undefined, name: string): boolean {
  const names = workload === undefined ? [] : [workload.name, ...(workload.aliases ?? [])];
  return names.some((each) => each.toLowerCase() === name);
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
