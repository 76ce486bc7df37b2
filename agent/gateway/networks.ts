/**
 * Decides for each network that this host is attached to or reads whether the host is its gateway.
 *
 * A gateway address is either reserved for the hosts, or belongs to whichever container or machine holds it. In the second case the
 * host is the gateway only while the address is vacant (core-wasm/tables/gateway-holder.ts), and has no route to the network otherwise.
 */
import type { DriverStore } from '../docker/driver/driver-store.ts';
import type { NetworkDefinitions } from '../networks/definitions.ts';
import {
  gatewayOf,
  hostGatewayOf,
  isGatewayReserved,
  subnetOf,
  userGatewayOf,
} from '../networks/host-gateway.ts';
import type { NetworkDefinition } from '../networks/interface.ts';
import type { JoinedNetwork, JoinedNetworks } from '../networks/joined.ts';
import { optionOf } from '../networks/options.ts';
import type { GatewayNetwork } from './plan.ts';

const FAMILIES = [4, 6] as const;

export interface GatewaySources {
  readonly joined: Pick<JoinedNetworks, 'list' | 'passive'>;
  readonly definitions: Pick<NetworkDefinitions, 'find' | 'isRouted' | 'resolve' | 'usesOf'>;
  readonly store: Pick<DriverStore, 'networks' | 'endpoints'>;
  /** Knows which container or machine has an address. */
  readonly view: { ipOwner(vni: number, ip: string): unknown };
}

/** How the Docker of this host uses a network. */
interface DockerUse {
  readonly hasContainers: boolean;
  /** Docker's network has `--internal` or `--opt host-gateway=false`, whatever the cluster's definition says. */
  readonly isOptedOut: boolean;
  readonly isGatewayGiven: boolean;
}

export function gatewayNetworks(sources: GatewaySources): GatewayNetwork[] {
  const { joined, definitions } = sources;
  const members = joined.list().flatMap((network) => {
    const definition = definitions.find(network.id);
    if (definition !== undefined) return ofMember(sources, network, definition);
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
  const read = joined.passive().flatMap(({ index, definition: { id } }) => {
    const definition = definitions.find(id);
    if (definition === undefined) return [];
    return FAMILIES.map((family) => ({
      ...factsOf(sources, index, definition, family),
      gateway: isGatewayReserved(definition, family) ? hostGatewayOf(definition, family) : undefined,
      isReserved: true,
      isPassive: true,
    }));
  });
  return [...members, ...read];
}

function ofMember(
  sources: GatewaySources,
  joined: JoinedNetwork,
  definition: NetworkDefinition,
): GatewayNetwork[] {
  const docker = dockerUse(sources, definition);
  // Every host is attached to its configured networks. It changes its firewall and routes for them only when containers need that.
  const isConfigured = joined.isConfigured || definition.createdBy === '';
  const isWanted = !docker.isOptedOut && (docker.hasContainers || !isConfigured);
  return FAMILIES.map((family) => {
    const facts = factsOf(sources, joined.index, definition, family);
    const address = hostGatewayOf(definition, family);
    const isForHosts = !isConfigured && isGatewayReserved(definition, family);
    if (address === undefined || (!isWanted && !isForHosts)) {
      const userGateway = definition.internal ? undefined : userGatewayOf(definition, family);
      return { ...facts, gateway: undefined, userGateway, isReserved: true };
    }
    if (isForHosts) return { ...facts, gateway: address, isReserved: true, hasNoLink: !isWanted };
    if (sources.view.ipOwner(definition.vni, address) !== undefined)
      return { ...facts, gateway: address, userGateway: address, isReserved: false, hasNoLink: true };
    // Looking for a holder delays the first packet. That is needless if nobody named the address and no machine can have it.
    const isNamed = gatewayOf(definition, family) !== undefined || docker.isGatewayGiven;
    const mayBeHeld = isNamed || isConfigured || joined.tap !== undefined || hasTaps(sources, definition);
    return { ...facts, gateway: address, isReserved: !mayBeHeld };
  });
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

function dockerUse({ store }: GatewaySources, { id }: NetworkDefinition): DockerUse {
  const records = [...store.networks.values()].filter(({ overlay }) => overlay?.id === id);
  const optedOut = records.filter(({ internal, options }) => internal || options.hostGateway === false);
  return {
    hasContainers: [...store.endpoints.values()].some(({ overlay }) => overlay === id),
    isOptedOut: optedOut.length > 0 && optedOut.length === records.length,
    isGatewayGiven: records.some(({ plan4, plan6 }) => [plan4, plan6].some((plan) => plan?.isGatewayGiven)),
  };
}

/** Machines behind a TAP choose their own addresses. */
function hasTaps({ definitions }: GatewaySources, { id }: NetworkDefinition): boolean {
  const network = definitions.resolve(id);
  if (network === undefined) return false;
  return network.definers.length > 0 || definitions.usesOf(network).some(({ attached }) => attached);
}
