/** Decides whether the hosts may be the gateway of a network, which some options need. */
import type { Labels } from './change-times.ts';
import { GATEWAY_OPTIONS, STORED_OPTIONS, optionLevel } from './options.ts';
import type { OptionKey } from './options.ts';
import { levelOf } from './protections.ts';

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

/** Completes "the network …" with the reason why the hosts may not be its gateway. */
export function gatewayObstacle(network: Network): string | undefined {
  if (network.internal) return 'is internal';
  if (levelOf(network, 'no-host-gateway') > 0) return 'has --opt host-gateway=false';

  // A router of the user may hold an address that the user named.
  const named = userGatewayOf(network, 4) ?? userGatewayOf(network, 6);
  return named === undefined ? undefined : `was created with the gateway ${named}`;
}

/** Completes "the network …" with the reason why it cannot have this option. */
export function optionObstacle(network: Network, key: OptionKey): string | undefined {
  const { needs } = STORED_OPTIONS[key];
  if (needs === undefined) return undefined;

  const lacksNat = network.labels?.[STORED_OPTIONS.masquerade.label] === 'false';
  if (needs === 'nat' && lacksNat) return 'has masquerade=false';

  return gatewayObstacle(network);
}
