/**
 * Collects the networks with mesh ports, their endpoints and their service ports, from this host's view of
 * the cluster.
 */
import type { ServicePortRecord } from '../../../proto/networks/service-ports.ts';
import type { ResolvedNetwork } from '../../../proto/networks/resolve.ts';
import { isAwaited, isServing, backendOf } from '../../../proto/services/backends.ts';
import { yieldsName, yieldsPorts } from '../../../proto/services/copies.ts';
import type { Winner } from '../../../proto/view/network-table.ts';
import { PROTOCOL_NUMBERS } from '../../platform/base/ip-protocols.ts';
import type { Endpoint } from '../endpoints/endpoint.ts';
import { publishedRanges } from '../endpoints/published-ranges.ts';
import { definitionOf } from '../networks/definitions/definition-of.ts';
import { gatewayObstacle } from '../networks/host-gateway.ts';
import type { JoinedNetworks } from '../networks/local/joined.ts';
import { optionOf } from '../networks/options.ts';
import type { ChosenView } from '../services/chosen-view.ts';
import type { MeshEndpoint, MeshNetwork, PortNetwork } from './mesh-ports.ts';

export interface MeshSources {
  readonly self: string;
  /** Sorted oldest first. */
  readonly networks: readonly ResolvedNetwork[];
  readonly joined: Pick<JoinedNetworks, 'list' | 'passive'>;
  readonly view: Pick<ChosenView, 'winners' | 'endpointWith'>;
  readonly services: readonly ServicePortRecord[];
  /**
   * The endpoints of this host. Their ports are taken from the store, because a replicated record lists ports
   * only once the container has started, and only a limited number of ranges.
   */
  readonly endpoints: readonly Endpoint[];
  /** Docker's API is absent, so this host will learn neither the name nor the health of a container. */
  readonly lacksDockerApi: boolean;
}

export function meshNetworks(sources: MeshSources): MeshNetwork[] {
  const { networks, joined, services } = sources;
  const here = [
    ...joined.list(),
    ...joined.passive().map(({ index, definition: { id, vni } }) => ({ id, vni, index })),
  ];
  return networks.flatMap((network) => {
    const known = portNetwork(network, services);
    const local = here.find(({ id }) => known.ids.has(id));
    if (local === undefined) return [];
    const { subnet, subnet6 } = definitionOf(network);
    return {
      ...known,
      index: local.index,
      subnets: [subnet ?? [], subnet6 ?? []].flat(),
      endpoints: endpointsOf(known.ids, local.vni, sources),
    };
  });
}

export function portNetwork(network: ResolvedNetwork, records: readonly ServicePortRecord[]): PortNetwork {
  const ids = new Set([network.id, ...network.aliases]);
  const definition = definitionOf(network);
  const hasOption = optionOf(definition, 'mesh');
  return {
    ids,
    name: definition.name,
    hasOption,
    obstacle: gatewayObstacle(definition),
    services: records
      .filter((port) => ids.has(port.network) && (hasOption || port.isStandalone))
      .map((port) => ({ ...port, protocol: port.protocol === PROTOCOL_NUMBERS.udp ? 'udp' : 'tcp' })),
  };
}

function endpointsOf(
  ids: ReadonlySet<string>,
  vni: number,
  { self, view, endpoints, lacksDockerApi }: MeshSources,
): MeshEndpoint[] {
  const own = new Map(
    endpoints.flatMap(({ network, ips, published = [] }) =>
      ids.has(network) ? ips.map((ip) => [ip, published] as const) : [],
    ),
  );
  // A container on a host that is down keeps its ports open, because its connections continue when the host
  // returns.
  const found: MeshEndpoint[] = [];
  for (const endpoint of view.winners(vni)) {
    const backend = backendOf(endpoint);
    const published = endpoint.owner === self ? own.get(endpoint.ips[0]?.ip ?? '') : undefined;
    // The record has no name and no health until the runtime has reported the container.
    const isReported = endpoint.name !== '' || published === undefined || lacksDockerApi;
    const place = {
      host: endpoint.owner,
      ips: backend.addresses,
      ...(endpoint.owner === self && { isLocal: true as const }),
    };
    const names = namesOf(endpoint);
    const ports = published === undefined ? (endpoint.ports ?? []) : publishedRanges(published);
    // A copy keeps the ports open that it yields to another copy, but gets none of their new connections.
    if (endpoint.yieldsTo !== undefined) found.push({ ...place, names, ports, isServing: false });
    found.push({
      ...place,
      names: names.filter((name) => !yieldsName(endpoint, name)),
      ports: ports.filter((range) => !yieldsPorts(endpoint, range)),
      isServing: isReported && isServing(backend),
      ...(backend.prefersSameHost && { prefersSameHost: true }),
      ...(backend.state === 'paused' && { isPaused: true }),
      ...(backend.state === 'starting' && { isStarting: true }),
      ...(isAwaited(backend, (ip) => view.endpointWith(vni, ip)) && { isAwaited: true }),
    });
  }
  return found;
}

function namesOf({ name, aliases = [] }: Winner): string[] {
  return [...new Set([name.toLowerCase(), ...aliases])];
}
