/** Asks the daemon for the hosts, networks and containers of the cluster. It changes nothing. */
import type { ApiClient } from '../../platform/api/client.ts';
import { identityApi } from '../../cluster/identity/api.ts';
import { networksApi } from '../../overlay/networks/commands/api.ts';
import { listSubnets } from '../../overlay/networks/host-gateway.ts';
import type { DockerState, NetworkDefinition } from '../../overlay/networks/interface.ts';
import type { NetworkDetail } from '../../overlay/networks/schemas.ts';
import type { Service } from '../../overlay/services/schemas.ts';
import { listingsApi } from '../../inspect/listings/api.ts';
import { statusApi } from '../../inspect/status/api.ts';
import type { EngineNetworks } from './engine-networks.ts';
import type { ProjectNetwork } from './networks.ts';
import type { PlacedService } from './placement.ts';

export interface ClusterHost {
  readonly name: string;
  readonly isDown: boolean;
  /** The networks that a worker may use, or `*`. Undefined for an administrator. */
  readonly allowedNetworks?: readonly string[] | undefined;
}

export interface Cluster {
  readonly self: ClusterHost;
  /** All hosts, beginning with this one. */
  readonly hosts: readonly ClusterHost[];
  readonly networkNames: readonly string[];
  /** The subnets of all networks. */
  readonly subnets: readonly string[];
}

export interface ClusterNetwork extends NetworkDefinition {
  readonly docker?: DockerState | undefined;
  readonly services: readonly Service[];
}

/** A placed project, with what the cluster and this host's Docker have of it. */
export interface Deployment {
  readonly projectName: string;
  readonly services: readonly PlacedService[];
  readonly networks: readonly ProjectNetwork[];
  readonly cluster: Cluster;
  /** The project's networks that the cluster has, by name. */
  readonly existing: ReadonlyMap<string, ClusterNetwork>;
  readonly engine: EngineNetworks;
  /** `overlayd deploy` starts the services. It creates networks, waits for dependencies, and ends moves. */
  readonly isRolledOut?: boolean;
}

export async function askCluster(client: ApiClient): Promise<Cluster> {
  const [status, peers, identities, networks] = await Promise.all([
    client.ask(statusApi.status),
    client.ask(statusApi.peers),
    client.ask(identityApi.list),
    client.ask(networksApi.list),
  ]);
  const self = { name: status.node, isDown: false, allowedNetworks: status.cluster.allowedNetworks };
  const others = peers
    .filter(({ state }) => state !== 'left')
    .map(({ name, state, allowedNetworks }) => ({ name, isDown: state === 'dead', allowedNetworks }));
  // A host without containers leaves the gossip when it stops, but stays a member of a closed cluster.
  const present = new Set([self, ...others].map(({ name }) => name));
  const stopped = identities
    .filter(({ name, known, state }) => known === 'admission' && state === 'pinned' && !present.has(name))
    .map(({ name }) => ({ name, isDown: true }));
  return {
    self,
    hosts: [self, ...others, ...stopped],
    networkNames: networks.map(({ name }) => name),
    subnets: networks.flatMap(listSubnets),
  };
}

/** Returns those of the project's networks that the cluster has, by name. */
export async function askNetworks(
  client: ApiClient,
  { networkNames }: Cluster,
  networks: readonly ProjectNetwork[],
): Promise<Map<string, ClusterNetwork>> {
  const existing = networks.filter(({ name, kind }) => kind !== 'local' && networkNames.includes(name));
  const entries = existing.map(async ({ name }) => {
    const query = { network: name };
    const detail = await client.ask(networksApi.show, { parameters: { name } });
    const { rows } = await client.ask(listingsApi.services, { query });
    return [name, { ...definitionOf(detail), docker: detail.docker, services: rows }] as const;
  });
  return new Map(await Promise.all(entries));
}

/** The API shows the IPv6 addresses of a network without IPv4 in the fields of IPv4. */
function definitionOf(detail: NetworkDetail): NetworkDefinition {
  const { id = '', name, vni, mtu = 0, encrypted, internal = false, labels = {}, createdBy = '' } = detail;
  const addresses = (['subnet', 'gateway'] as const).flatMap((field) =>
    [detail[field], detail[`${field}6`]].flatMap((text) =>
      text === undefined ? [] : [[text.includes(':') ? `${field}6` : field, text] as const],
    ),
  );
  return { id, name, vni, mtu, encrypted, internal, labels, createdBy, ...Object.fromEntries(addresses) };
}
