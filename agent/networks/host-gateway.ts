/**
 * Whether the hosts are the gateway of a network, and at which address.
 *
 * A definition without a gateway address has the first address of its subnet, which the address management never allocates. That
 * default is not written into the definition. So hosts of all releases agree on the record, and a chosen subnet can still change.
 */
import { firstAddress } from '../../proto/networks/cidr.ts';
import { OverlaydError } from '../base/errors.ts';
import type { NetworkDefinition } from './interface.ts';
import { isMesh } from './mesh.ts';
import { isRouted } from './routed.ts';

const LABEL = 'overlayd.host-gateway';
const OFF = 'false';

const OPTIONS = {
  routed: { code: 'OVL_ROUTED', what: 'cannot be routed to others' },
  mesh: { code: 'OVL_MESH', what: 'cannot have mesh ports' },
} as const;

type Labels = Readonly<Record<string, string>>;

type Addressing = {
  readonly [K in 'subnet' | 'subnet6' | 'gateway' | 'gateway6' | 'internal' | 'labels']?:
    NetworkDefinition[K] | undefined;
};

/** For `--opt host-gateway`. */
export function hostGatewayLabels(wanted: boolean | undefined): Labels {
  return wanted === false ? { [LABEL]: OFF } : {};
}

/** False for a network with `--opt host-gateway=false`. */
export function allowsHostGateway({ labels }: Pick<Addressing, 'labels'>): boolean {
  return labels?.[LABEL] !== OFF;
}

/** The address at which the hosts can be the gateway; undefined if the user has ruled that out, or without a subnet. */
export function hostGatewayOf(network: Addressing, family: 4 | 6): string | undefined {
  if (network.internal === true || !allowsHostGateway(network)) return undefined;
  const [subnet, gateway] =
    family === 4 ? [network.subnet, network.gateway] : [network.subnet6, network.gateway6];
  return gateway ?? (subnet === undefined ? undefined : firstAddress(subnet));
}

/** Whether the network has no gateway but its hosts. */
export function needsHostGateway(network: { readonly labels: Labels }): boolean {
  return isRouted(network) || isMesh(network);
}

/** Throws OverlaydError where overlayd would not be the gateway of the containers. */
export function checkHostGateway(
  option: keyof typeof OPTIONS,
  network: string,
  isInternal: boolean,
  isHostGatewayOff: boolean,
): void {
  if (!isInternal && !isHostGatewayOff) return;
  const { code, what } = OPTIONS[option];
  const [flag, why] = isInternal
    ? ['--internal', 'it is internal']
    : ['--opt host-gateway=false', 'its hosts are not its gateway'];
  throw new OverlaydError(code, `network "${network}" ${what}: ${why}`, {
    hint: `Omit ${flag}, or --opt ${option}.`,
    exitCode: 2,
  });
}

export function subnetOf(
  network: Pick<NetworkDefinition, 'subnet' | 'subnet6'>,
  family: 4 | 6,
): string | undefined {
  return family === 4 ? network.subnet : network.subnet6;
}

export function gatewayOf(
  network: { readonly gateway?: string | undefined; readonly gateway6?: string | undefined },
  family: 4 | 6,
): string | undefined {
  return family === 4 ? network.gateway : network.gateway6;
}
