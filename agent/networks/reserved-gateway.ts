/**
 * A label that says which gateway addresses of a network are reserved for the hosts, because no user named them. Its
 * value is `true` for both address families, or `4` or `6` for one.
 */
import { gatewayOf, hostGatewayOf, needsHostGateway } from './host-gateway.ts';
import type { NetworkDefinition } from './interface.ts';

export const RESERVED_GATEWAY_LABEL = 'overlayd.idle-gateway';
export const BOTH_FAMILIES = 'true';

/** Networks with `mesh` or `routed` reserve their gateway addresses without the label. */
export function isGatewayReserved(labels: Readonly<Record<string, string>>, family: 4 | 6): boolean {
  const value = labels[RESERVED_GATEWAY_LABEL];
  return needsHostGateway({ labels }) || value === BOTH_FAMILIES || value === String(family);
}

/** The gateway fields of a network in the cluster's records, the configuration or the admin API. */
export interface Gateways {
  readonly labels?: Readonly<Record<string, string>> | undefined;
  readonly gateway?: string | undefined;
  readonly gateway6?: string | undefined;
}

/** Whether the gateway address of this family is reserved for the hosts. */
export function isIdle(network: Gateways, family: 4 | 6): boolean {
  return isGatewayReserved(network.labels ?? {}, family);
}

/** The gateway address that a user named, if any. */
export function liveGateway(network: Gateways, family: 4 | 6): string | undefined {
  return isIdle(network, family) ? undefined : gatewayOf(network, family);
}

/** The default gateway of a container. `egress` lists the address families in which its host provides outbound access. */
export function gatewayFor(
  network: NetworkDefinition,
  family: 4 | 6,
  egress: readonly (4 | 6)[],
): string | undefined {
  if (network.internal) return undefined;
  return egress.includes(family) ? hostGatewayOf(network, family) : liveGateway(network, family);
}
