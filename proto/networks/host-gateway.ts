/** Decides who owns a network's gateway: the hosts, which some options need, or the user's router. */
import type { Labels } from './change-times.ts';
import { GATEWAY_OPTIONS, STORED_OPTIONS, optionLevel } from './options.ts';
import type { OptionKey } from './options.ts';

/**
 * Marks the gateway addresses that are reserved for the hosts, because no user named them. The value is
 * `true` for both address families, or `4` or `6` for one.
 */
export const RESERVED_GATEWAY_LABEL = 'overlayd.idle-gateway';
export const BOTH_FAMILIES = 'true';

interface Network {
  /** A record has an empty text in place of a missing address. */
  readonly gateway?: string | undefined;
  readonly gateway6?: string | undefined;
  readonly internal?: boolean | undefined;
  readonly labels?: Labels | undefined;
}

/** Whether the network has an option that works only with the hosts as its gateway. */
export function needsHostGateway({ labels = {} }: Network): boolean {
  return GATEWAY_OPTIONS.some((key) => optionLevel(labels, key) > 0);
}

/**
 * Whether the gateway address is reserved for the hosts. An option that needs the hosts reserves it without
 * the label.
 */
export function isGatewayReserved(network: Network, family: 4 | 6): boolean {
  const value = network.labels?.[RESERVED_GATEWAY_LABEL];
  return value === BOTH_FAMILIES || value === String(family) || needsHostGateway(network);
}

/** The gateway address in the definition, whether a user named it or not. */
export function gatewayOf(network: Network, family: 4 | 6): string | undefined {
  return family === 4 ? network.gateway : network.gateway6;
}

/** The gateway address that a user named, if any. */
export function userGatewayOf(network: Network, family: 4 | 6): string | undefined {
  if (isGatewayReserved(network, family)) return undefined;

  const gateway = gatewayOf(network, family);
  return gateway === '' ? undefined : gateway;
}

/**
 * Undefined if nobody has chosen the owner. `configured` is the key `host-gateway` of a network in this
 * host's configuration.
 */
export function gatewayOwnerOf(
  network: Network,
  family: 4 | 6,
  configured?: boolean,
): 'hosts' | 'router' | undefined {
  const label = network.labels?.[STORED_OPTIONS.hostGateway.label];
  if (label === 'false' || configured === false) return 'router';
  return label === 'true' || configured === true || isGatewayReserved(network, family) ? 'hosts' : undefined;
}

/** A gateway address that a user has named, and whose owner nobody has chosen. */
export function unownedGatewayOf(network: Network): string | undefined {
  const unowned = ([4, 6] as const).filter((family) => gatewayOwnerOf(network, family) === undefined);
  return unowned.map((family) => userGatewayOf(network, family)).find((ip) => ip !== undefined);
}

/** Completes "the network …" with the reason why the hosts may not be its gateway. */
export function gatewayObstacle(network: Network): string | undefined {
  if (network.internal) return 'is internal';
  if (gatewayOwnerOf(network, 4) === 'router') return 'has --opt host-gateway=false';

  const unowned = unownedGatewayOf(network);
  return unowned === undefined ? undefined : `has the gateway ${unowned} without --opt host-gateway=true`;
}

/** Completes "the network …" with the reason why it cannot have this option. */
export function optionObstacle(network: Network, key: OptionKey): string | undefined {
  if (key === 'hostGateway') {
    const option = GATEWAY_OPTIONS.find((each) => optionLevel(network.labels ?? {}, each) > 0);
    return option && `has --opt ${STORED_OPTIONS[option].name}`;
  }

  const { needs } = STORED_OPTIONS[key];
  if (needs === undefined) return undefined;

  const lacksNat = network.labels?.[STORED_OPTIONS.masquerade.label] === 'false';
  if (needs === 'nat' && lacksNat) return 'has masquerade=false';

  return gatewayObstacle(network);
}
