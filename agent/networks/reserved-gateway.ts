/**
 * A label that says which gateway addresses of a network are reserved for the hosts, because no user named them. Its
 * value is `true` for both address families, or `4` or `6` for one.
 */
import { needsHostGateway } from './host-gateway.ts';

export const RESERVED_GATEWAY_LABEL = 'overlayd.idle-gateway';
export const BOTH_FAMILIES = 'true';

/** Networks with `mesh` or `routed` reserve their gateway addresses without the label. */
export function isGatewayReserved(labels: Readonly<Record<string, string>>, family: 4 | 6): boolean {
  const value = labels[RESERVED_GATEWAY_LABEL];
  return needsHostGateway({ labels }) || value === BOTH_FAMILIES || value === String(family);
}
