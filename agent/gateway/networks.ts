/** The networks that this host takes part in or reads, as their gateway sees them. */
import { isMasqueraded } from '../networks/masquerade.ts';
import type { NetworkDefinitions } from '../networks/definitions.ts';
import type { NetworkDefinition } from '../networks/interface.ts';
import type { JoinedNetwork } from '../networks/joined.ts';
import type { PassiveNetwork } from '../networks/passive.ts';
import { isIdle, liveGateway } from '../docker/driver/idle-gateway.ts';
import { gatewayOf, subnetOf } from '../docker/driver/subnets.ts';
import type { GatewayNetwork } from './wanted.ts';

const FAMILIES = [4, 6] as const;

/**
 * Where users chose the gateway's address, or have the network in their configuration, they run the gateway themselves: a host in its
 * place would lead packets past it whenever it is away.
 */
export function gatewayNetworks(
  joined: readonly JoinedNetwork[],
  passive: readonly PassiveNetwork[],
  networks: Pick<NetworkDefinitions, 'find' | 'isRouted'>,
): GatewayNetwork[] {
  const ofBoth = (index: number, definition: NetworkDefinition): GatewayNetwork[] => {
    const { id, name, internal } = definition;
    return FAMILIES.map((family) => ({
      index,
      id,
      name,
      subnet: subnetOf(definition, family),
      gateway: !internal && isIdle(definition, family) ? gatewayOf(definition, family) : undefined,
      userGateway: internal ? undefined : liveGateway(definition, family),
      isReserved: true,
      masquerade: isMasqueraded(definition),
      isRouted: networks.isRouted(id),
    }));
  };
  const members = joined.flatMap(({ index, id, name, isConfigured, subnet }) => {
    const definition = isConfigured ? undefined : networks.find(id);
    if (definition !== undefined) return ofBoth(index, definition);
    const none = { gateway: undefined, isReserved: true, masquerade: true, isRouted: false };
    const subnets = new Set([subnet, networks.find(id)?.subnet6]);
    return Array.from(subnets, (each) => ({ index, id, name, subnet: each, ...none }));
  });
  const read = passive.flatMap(({ index, definition }) => {
    const now = networks.find(definition.id);
    return now === undefined ? [] : ofBoth(index, now).map((network) => ({ ...network, isPassive: true }));
  });
  return [...members, ...read];
}
