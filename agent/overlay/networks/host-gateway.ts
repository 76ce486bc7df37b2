/**
 * Decides whether the hosts are the gateway of a network, and at which address.
 *
 * A definition without a gateway address has the first address of its subnet, which IPAM never allocates.
 * That default is not written into the definition. So hosts of all releases agree on the record, and a chosen
 * subnet can still change.
 */
import { gatewayOf, userGatewayOf } from '../../../proto/networks/host-gateway.ts';
import { GATEWAY_OPTIONS } from '../../../proto/networks/options.ts';
import { firstAddress } from '../../../proto/prefix.ts';
import { OverlaydError } from '../../platform/base/errors.ts';
import { setting } from '../../platform/base/setting.ts';
import type { NetworkDefinition } from './interface.ts';
import { NETWORK_OPTIONS, isSet, optionOf } from './options.ts';
import type { GivenOptions, OptionKey } from './options.ts';

export {
  BOTH_FAMILIES,
  RESERVED_GATEWAY_LABEL,
  gatewayObstacle,
  gatewayOf,
  gatewayOwnerOf,
  isGatewayReserved,
  needsHostGateway,
  unownedGatewayOf,
  userGatewayOf,
} from '../../../proto/networks/host-gateway.ts';

/** The address fields of a network in the cluster's records, the configuration or the admin API. */
export type Addressing = {
  readonly [K in 'subnet' | 'subnet6' | 'gateway' | 'gateway6' | 'internal' | 'labels']?:
    NetworkDefinition[K] | undefined;
};

export function subnetOf(network: Addressing, family: 4 | 6): string | undefined {
  return family === 4 ? network.subnet : network.subnet6;
}

export function listSubnets({ subnet, subnet6 }: Addressing): string[] {
  return [subnet, subnet6].filter((each) => each !== undefined);
}

/**
 * The address at which the hosts can be the gateway. Undefined if the user has ruled that out, or without a
 * subnet.
 */
export function hostGatewayOf(network: Addressing, family: 4 | 6): string | undefined {
  return network.internal === true ? undefined : hostAddressOf(network, family);
}

/**
 * Like `hostGatewayOf`, but also for an internal network, whose containers the hosts reach from this address.
 */
export function hostAddressOf(network: Addressing, family: 4 | 6): string | undefined {
  if (!optionOf(network, 'hostGateway')) return undefined;

  const gateway = gatewayOf(network, family);
  if (gateway !== undefined) return gateway;

  const subnet = subnetOf(network, family);
  return subnet === undefined ? undefined : firstAddress(subnet);
}

/**
 * The default gateway of a container. `egress` lists the address families in which its host provides outbound
 * access.
 */
export function gatewayFor(
  network: NetworkDefinition,
  family: 4 | 6,
  egress: readonly (4 | 6)[],
): string | undefined {
  if (network.internal) return undefined;
  return egress.includes(family) ? hostGatewayOf(network, family) : userGatewayOf(network, family);
}

/**
 * Throws OverlaydError if an option of a new network needs the hosts as the gateway, and another setting
 * rules that out.
 */
export function checkHostGateway(network: string, options: GivenOptions, isInternal: boolean): void {
  if (!isInternal && options.hostGateway !== false) return;

  const key = GATEWAY_OPTIONS.find((each) => isSet(each, options[each]));
  if (key === undefined) return;

  const { name, ifNoGateway } = NETWORK_OPTIONS[key];
  const refusal = ifNoGateway?.refusal ?? `cannot have --opt ${name}`;
  const flag = isInternal ? '--internal' : '--opt host-gateway=false';
  const why = isInternal ? 'it is internal' : 'its hosts are not its gateway';
  throw unmetNeed(key, `network "${network}" ${refusal}: ${why}`, `Omit ${flag}, or --opt ${name}.`);
}

interface NamedNetwork {
  readonly name: string;
  readonly isConfigured?: boolean | undefined;
}

/** The advice that gives the gateway address to the hosts, or takes it from them. It starts with a verb. */
export function ownerChoice({ name, isConfigured }: NamedNetwork, isForHosts: boolean): string {
  return isConfigured === true
    ? `set host-gateway=${isForHosts} for "${name}" in ${setting('networks')} on all hosts, and reload or restart overlayd`
    : `run "overlayd networks update ${name} --opt host-gateway=${isForHosts}"`;
}

/** The fix for a container or machine that is refused the hosts' gateway address. */
export function ownRouterFix(network: NamedNetwork): string {
  return `Give it another address. To make it your own router instead, ${ownerChoice(network, false)}.`;
}

/** The error for a network that lacks what this option needs. */
export function unmetNeed(key: OptionKey, message: string, hint: string): OverlaydError {
  const code = NETWORK_OPTIONS[key].ifNoGateway?.code ?? 'OVL_NETWORK_INVALID';
  return new OverlaydError(code, message, { hint, exitCode: 2 });
}
