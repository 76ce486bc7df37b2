/**
 * Handles `podman network create -d overlayd`: finds or creates the cluster's network, and reports its
 * subnets to Podman.
 */
import type { Rng } from '../../../proto/env.ts';
import { lostProtectionText } from '../../../proto/networks/protections.ts';
import { refuseUnmetOptions } from '../../overlay/networks/bridge-options.ts';
import { readOptions } from '../../overlay/networks/given-options.ts';
import type { NetworkSpec, Networks } from '../../overlay/networks/interface.ts';
import { specOf } from '../../overlay/networks/network-spec.ts';
import { withLabelOptions } from '../../overlay/networks/option-labels.ts';
import { optionLabels, requestLabels } from '../../overlay/networks/options.ts';
import { OverlaydError } from '../../platform/base/errors.ts';
import { networkCreateSchema } from '../../platform/config/schema.ts';
import type { Attachments } from '../attachments/interface.ts';
import { checkInput } from '../attachments/plugin-call.ts';
import { freeSubnet } from '../../overlay/networks/subnets/choice.ts';
import type { PodmanNetwork } from './messages.ts';

export interface CreateDeps {
  readonly attachments: Pick<Attachments, 'ensureNetwork'>;
  readonly networks: Pick<Networks, 'find'>;
  readonly rng: Rng;
}

/** The plugin script refuses --disable-dns, because the request does not show that flag. */
const FLAG_ADVICE = {
  '--ip-range': 'overlayd divides the subnet among the hosts.',
  '--route':
    'To send the traffic to a prefix via one host, use an option such as --opt egress-via=192.0.2.0/24@HOST.',
  '--dns': "overlayd forwards the queries for outside names to the host's DNS servers.",
  '--interface-name': 'overlayd creates no Linux bridge.',
  '--ipam-driver': 'overlayd allocates the addresses, because they must be unique on all hosts.',
} as const;

/** Returns the network as Podman has to store it. Throws OverlaydError. */
export async function createNetwork(network: PodmanNetwork, deps: CreateDeps): Promise<PodmanNetwork> {
  refuseUnsupportedFlags(network);
  refuseUnmetOptions(network.options ?? {}, 'Podman');
  const given = specOfNetwork(network);
  const spec = network.ipv6_enabled === true ? withIpv6(given, deps) : given;
  const isNew = deps.networks.find(spec.name) === undefined;
  // As on Podman's bridge, --ipv6 means both families, and an IPv6 --subnet without it means IPv6 only.
  const isDualStack = isNew && network.ipv6_enabled === true;
  const { subnets, internal } = await deps.attachments.ensureNetwork({
    ...spec,
    ...(isDualStack && { isDualStack }),
  });
  // netavark passes the options to `setup` and `teardown`, but not the labels.
  const options = {
    ...network.options,
    ...(spec.name !== network.name && { name: spec.name }),
    ...(deps.networks.find(spec.name)?.encrypted === true && { encrypted: 'true' }),
  };
  return {
    ...network,
    ...(Object.keys(options).length > 0 && { options }),
    subnets: subnets.map(({ subnet, gateway }) => ({ subnet, gateway })),
    ipv6_enabled: subnets.some(({ subnet }) => subnet.includes(':')),
    internal,
    // overlayd allocates the addresses, because they must be unique across hosts.
    ipam_options: { driver: 'none' },
  };
}

/**
 * Throws OverlaydError if the name now belongs to a network that lacks a protection of the network that
 * Podman has stored.
 */
export function checkProtection(stored: PodmanNetwork, name: string, networks: CreateDeps['networks']): void {
  const network = networks.find(name);
  // Podman's copy of the other options is outdated after a `networks update`.
  const { encrypted, hostGateway } = readOptions(stored.options ?? {});
  const former = { encrypted, internal: stored.internal === true, labels: optionLabels({ hostGateway }) };
  const lost = network && lostProtectionText(former, network);
  if (lost === undefined) return;
  throw new OverlaydError(
    'OVL_NETWORK_DIFFERS',
    `Podman's network "${stored.name}" is ${lost}, but the cluster's network "${name}" is not`,
    {
      hint: `To use the cluster's network as it is, remove "${stored.name}" from Podman and create it again.`,
    },
  );
}

function refuseUnsupportedFlags(network: PodmanNetwork): void {
  const flags = {
    '--ip-range': network.subnets?.some(({ lease_range }) => Boolean(lease_range)),
    '--route': network.routes?.length,
    '--dns': network.network_dns_servers?.length,
    '--interface-name': network.network_interface,
    '--ipam-driver': !['', 'none'].includes(network.ipam_options?.['driver'] ?? ''),
  };
  const flag = (Object.keys(flags) as (keyof typeof flags)[]).find((each) => Boolean(flags[each]));
  if (flag === undefined) return;
  throw new OverlaydError('OVL_PODMAN_OPTION', `overlayd's networks do not support ${flag}`, {
    hint: `Create the network without ${flag}. ${FLAG_ADVICE[flag]}`,
    exitCode: 2,
  });
}

/** Has only the values that the user gave, so that the others are taken from an existing network. */
function specOfNetwork(network: PodmanNetwork): NetworkSpec {
  const options = withLabelOptions(readOptions(network.options ?? {}), network.labels ?? {});
  const { name = network.name, vni, mtu, encrypted } = options;
  const subnets = network.subnets ?? [];
  return specOf(
    checkInput(networkCreateSchema, {
      name,
      vni,
      mtu,
      encrypted,
      subnets: subnets.map(({ subnet }) => subnet),
      gateways: subnets.flatMap(({ gateway }) => gateway ?? []),
      internal: network.internal === true ? true : undefined,
      labels: requestLabels(options),
    }),
  );
}

function withIpv6(spec: NetworkSpec, { networks, rng }: CreateDeps): NetworkSpec {
  if (spec.subnet6 !== undefined) return spec;
  const existing = networks.find(spec.name);
  if (existing?.subnet6 !== undefined) return spec;
  const subnet6 = existing === undefined ? freeSubnet(6, [], rng) : undefined;
  if (subnet6 !== undefined) return { ...spec, subnet6 };
  throw new OverlaydError('OVL_NETWORK_DIFFERS', `network "${spec.name}" already exists without IPv6`, {
    hint: 'Omit --ipv6, or use another name.',
  });
}
