/**
 * Decides whether this host is the gateway of each network that it is attached to, or whose records it reads.
 *
 * A gateway address belongs to the hosts or to the user's own router. In the second case the packet core has
 * no gateway row and this host no route, whether the router runs or not. owners.ts describes the networks
 * whose owner is not chosen yet.
 */
import type { EndpointSource } from '../endpoints/endpoint.ts';
import type { NetworkDefinitions } from '../networks/definitions/definitions.ts';
import { egressHostsOf } from '../networks/egress-via.ts';
import {
  gatewayOf,
  gatewayOwnerOf,
  hostAddressOf,
  hostGatewayOf,
  subnetOf,
  userGatewayOf,
} from '../networks/host-gateway.ts';
import type { NetworkDefinition } from '../networks/interface.ts';
import type { JoinedNetwork, JoinedNetworks } from '../networks/local/joined.ts';
import { optionOf } from '../networks/options.ts';
import { outbound } from './plan.ts';
import type { GatewayNetwork } from './plan.ts';

const FAMILIES = [4, 6] as const;
const [FIRST_PORT, PORT_COUNT] = [1_024, 65_536 - 1_024];

export interface GatewaySources {
  /** The name of this host. */
  readonly self: string;
  readonly joined: Pick<JoinedNetworks, 'list' | 'passive'>;
  readonly definitions: Pick<NetworkDefinitions, 'find' | 'isRouted' | 'resolve' | 'uses'>;
  readonly endpoints: Pick<EndpointSource, 'list'>;
  readonly runtimeUse: (network: string) => RuntimeUse;
  readonly view: { ipOwner(vni: number, ip: string): unknown };
  readonly owners: { hasRouter(network: string): boolean };
}

/** The settings that the container runtime on this host has for a network. */
export interface RuntimeUse {
  /** The runtime's network has `--opt host-gateway=false`, whatever the cluster's definition says. */
  readonly isOptedOut: boolean;
  /** The runtime's network has `--internal`, whatever the cluster's definition says. */
  readonly isInternal: boolean;
  /** The user gave the runtime a gateway address. */
  readonly isGatewayGiven: boolean;
}

export function gatewayNetworks(sources: GatewaySources): GatewayNetwork[] {
  const { joined, definitions } = sources;
  const attached = joined.list().flatMap((network) => {
    const definition = definitions.find(network.id);
    if (definition !== undefined) return attachedNetwork(sources, network, definition);
    const { index, id, name, subnet } = network;
    return {
      index,
      id,
      name,
      subnet,
      gateway: undefined,
      isReserved: true,
      masquerade: true,
      isRouted: false,
    };
  });
  const passive = joined.passive().flatMap(({ index, definition: { id } }) => {
    const definition = definitions.find(id);
    if (definition === undefined) return [];
    return FAMILIES.map((family) => ({
      ...factsOf(sources, index, definition, family),
      gateway: gatewayOwnerOf(definition, family) === 'hosts' ? hostGatewayOf(definition, family) : undefined,
      isReserved: true,
      isPassive: !egressHostsOf(definition.labels).includes(sources.self),
    }));
  });
  return [...attached, ...passive];
}

function attachedNetwork(
  sources: GatewaySources,
  joined: JoinedNetwork,
  definition: NetworkDefinition,
): GatewayNetwork[] {
  const runtime = sources.runtimeUse(definition.id);
  // Every host is attached to its configured networks. It changes its firewall and routes for them only when
  // containers need that.
  const isConfigured = joined.isConfigured || definition.createdBy === '';
  const isUsed = hasContainers(sources.endpoints, definition.id);
  const isLinkNeeded = !runtime.isOptedOut && (!isConfigured || isUsed);
  const isInternal = definition.internal || runtime.isInternal;
  const internal = isInternal && { isInternal, sourcePorts: sourcePortsOf(sources, definition) };

  return FAMILIES.map((family): GatewayNetwork => {
    const facts = { ...factsOf(sources, joined.index, definition, family), ...internal, isConfigured };
    const userGateway = definition.internal ? undefined : userGatewayOf(definition, family);
    const withoutHosts = { ...facts, gateway: undefined, userGateway, isReserved: true };
    const address = hostAddressOf(definition, family);
    const owner = gatewayOwnerOf(definition, family, joined.hostGateway);
    const hasRouter = sources.owners.hasRouter(definition.id);
    if (address === undefined || owner === 'router' || (owner === 'hosts' && hasRouter)) return withoutHosts;

    const withHosts = { ...facts, gateway: address, isReserved: true, hasNoLink: !isLinkNeeded };
    if (owner === 'hosts')
      return isLinkNeeded || !isConfigured ? withHosts : { ...withoutHosts, userGateway: undefined };

    // Containers on a TAP get no default route via an address that no user has named.
    const isNamed = gatewayOf(definition, family) !== undefined;
    const mayRecordRouter = !definition.internal && (isNamed || isUsed);
    const mayBeHeld =
      isNamed ||
      runtime.isGatewayGiven ||
      isConfigured ||
      joined.tap !== undefined ||
      hasTaps(sources, definition);
    if (hasRouter || (mayBeHeld && isHeld(sources, definition, address))) {
      const choice = mayRecordRouter ? 'router-seen' : undefined;
      return { ...withoutHosts, userGateway: definition.internal ? undefined : address, choice };
    }
    if (!isLinkNeeded) return withoutHosts;

    const choice = isNamed && mayRecordRouter ? 'open' : undefined;
    return { ...withHosts, isReserved: !mayBeHeld, mayRecordRouter, choice };
  });
}

/** Whether a machine on any host has the address, or a container on this host has taken it. */
function isHeld({ view, endpoints }: GatewaySources, { id, vni }: NetworkDefinition, ip: string): boolean {
  if (view.ipOwner(vni, ip) !== undefined) return true;
  return endpoints.list().some(({ network, floating }) => network === id && floating?.includes(ip) === true);
}

/**
 * All hosts connect to an internal network from the same address, so they divide the source ports among
 * themselves.
 */
function sourcePortsOf(
  { self, definitions }: GatewaySources,
  { id }: NetworkDefinition,
): GatewayNetwork['sourcePorts'] {
  const network = definitions.resolve(id);
  // The hosts must agree, and they may remember different absent ones.
  const uses = network === undefined ? [] : definitions.uses.of(network).filter(({ away }) => !away);
  const hosts = [...new Set([self, ...uses.map(({ host }) => host)])].sort();
  return sourcePortShare(hosts.indexOf(self), hosts.length);
}

/** The first and last port of one of several equal shares; undefined if there is only one. */
export function sourcePortShare(index: number, shares: number): GatewayNetwork['sourcePorts'] {
  if (shares === 1) return undefined;
  const count = Math.floor(PORT_COUNT / shares);
  const first = FIRST_PORT + count * index;
  return [first, first + count - 1];
}

function factsOf(
  { definitions }: GatewaySources,
  index: number,
  definition: NetworkDefinition,
  family: 4 | 6,
): Omit<GatewayNetwork, 'gateway' | 'isReserved'> {
  const { id, name } = definition;
  const subnet = subnetOf(definition, family);
  return {
    index,
    id,
    name,
    subnet,
    masquerade: optionOf(definition, 'masquerade'),
    isRouted: definitions.isRouted(id),
  };
}

/** Whether a container on this host has its own TAP on the network. */
export function hasContainers(endpoints: GatewaySources['endpoints'], id: string): boolean {
  return endpoints.list().some(({ network, link }) => network === id && link !== 'shared');
}

/**
 * A route of an earlier run names no network. Of several with its subnet, the one in use first has had it.
 */
export function inheritedLink(
  subnet: string,
  networks: readonly GatewayNetwork[],
  endpoints: GatewaySources['endpoints'],
): { subnet: string; id?: string } {
  const ids = outbound(networks).flatMap((each) =>
    each.subnet === subnet && each.hasNoLink !== true ? each.id : [],
  );
  const [oldest] = endpoints
    .list()
    .filter(({ network, link }) => ids.includes(network) && link !== 'shared')
    .sort((a, b) => a.sinceMs - b.sinceMs);
  return { subnet, ...(oldest !== undefined && { id: oldest.network }) };
}

/**
 * Whether any host has a TAP for the whole network. Machines behind such a TAP choose their own addresses.
 */
function hasTaps({ definitions }: GatewaySources, { id }: NetworkDefinition): boolean {
  const network = definitions.resolve(id);
  if (network === undefined) return false;
  return network.definers.length > 0 || definitions.uses.of(network).some(({ attached }) => attached);
}
