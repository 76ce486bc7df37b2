/** Validates a change of the options of an existing network, and computes the network's new labels. */
import { firstAddress } from '../../proto/networks/cidr.ts';
import { LABELS_MAX, LABEL_BYTES_MAX, labelsFit } from '../../proto/state/values/network.ts';
import type { MadeNetwork } from '../../proto/state/values/network.ts';
import { OverlaydError } from '../base/errors.ts';
import type { NetworkUpdate } from '../config/schema.ts';
import { GUARD_LABEL, guardLabels, guardOf } from './guard-mode.ts';
import { allowsHostGateway, needsHostGateway } from './host-gateway.ts';
import type { NetworkDefinition } from './interface.ts';
import { MESH_LABEL, isMesh, meshLabels } from './mesh.ts';
import { BOTH_FAMILIES, RESERVED_GATEWAY_LABEL, isGatewayReserved } from './reserved-gateway.ts';
import { ROUTED_LABELS, isRouted, routedLabels } from './routed.ts';

type Labels = Readonly<Record<string, string>>;

const OPTION_LABELS: readonly string[] = [GUARD_LABEL, MESH_LABEL, ...ROUTED_LABELS];

/** Returns the labels without those that hold the options `guard`, `mesh` and `routed`. */
export function withoutOptions(labels: Labels): Labels {
  return Object.fromEntries(Object.entries(labels).filter(([key]) => !OPTION_LABELS.includes(key)));
}

/** Returns the network's own labels if the update changes nothing. Throws OverlaydError. */
export function updatedLabels(network: NetworkDefinition, update: NetworkUpdate): Labels {
  const before = {
    mesh: isMesh(network),
    routed: isRouted(network),
    guard: guardOf(network) ?? 'default',
  } as const;
  const { mesh = before.mesh, routed = before.routed, guard = before.guard } = update;
  if (mesh === before.mesh && routed === before.routed && guard === before.guard) return network.labels;
  if (routed && !before.routed) checkHostsAreGateway(network, 'routed');
  if (mesh && !before.mesh) checkHostsAreGateway(network, 'mesh');
  const labels = {
    ...withoutOptions(network.labels),
    // `mesh` and `routed` imply that the hosts are the gateway, which must stay so when these options are turned off.
    ...(needsHostGateway(network) && { [RESERVED_GATEWAY_LABEL]: BOTH_FAMILIES }),
    ...guardLabels(guard === 'default' ? undefined : guard),
    ...meshLabels(mesh),
    ...routedLabels(routed),
  };
  if (labelsFit(labels)) return labels;
  throw new OverlaydError(
    'OVL_NETWORK_INVALID',
    `network "${network.name}" has no room for another option: its labels and options are limited to ${LABELS_MAX}, with ${LABEL_BYTES_MAX} bytes in total`,
    { hint: 'Remove the network, and create it again with fewer labels.', exitCode: 2 },
  );
}

function checkHostsAreGateway(network: NetworkDefinition, option: 'routed' | 'mesh'): void {
  const obstacle = gatewayObstacle(network);
  if (obstacle === undefined) return;
  throw new OverlaydError(
    option === 'routed' ? 'OVL_ROUTED' : 'OVL_MESH',
    `--opt ${option} needs the hosts as the gateway, but network "${network.name}" ${obstacle}`,
    { hint: `Remove the network, and create it again with --opt ${option}.`, exitCode: 2 },
  );
}

function gatewayObstacle({ internal, labels, gateway, gateway6 }: NetworkDefinition): string | undefined {
  if (internal) return 'is internal';
  if (!allowsHostGateway({ labels })) return 'has --opt host-gateway=false';
  // A router of the user may hold an address that the user named.
  if (gateway !== undefined && !isGatewayReserved(labels, 4)) return `was created with --gateway ${gateway}`;
  if (gateway6 !== undefined && !isGatewayReserved(labels, 6))
    return `was created with --gateway ${gateway6}`;
  return undefined;
}

/**
 * Returns the record with the new labels. A network whose hosts are its only gateway names the gateway addresses in its
 * record, as at creation, so its subnet cannot be chosen again.
 */
export function withLabels(network: MadeNetwork, labels: Labels): MadeNetwork {
  const { subnet, gateway, made } = network;
  if (!needsHostGateway({ labels })) return { ...network, made: { ...made, labels } };
  const gateway6 = made.gateway6 || firstAddress(made.subnet6);
  const chosen = { ...made.chosen, subnet: false };
  return {
    ...network,
    gateway: gateway || firstAddress(subnet),
    made: { ...made, labels, gateway6, chosen },
  };
}
