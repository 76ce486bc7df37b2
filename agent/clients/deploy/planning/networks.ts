/** Finds the networks that a deployment must create, and an administrator that may create them. */
import { OverlaydError } from '../../../platform/base/errors.ts';
import { printable } from '../../../platform/cli/output.ts';
import type { NetworkSpec } from '../../../overlay/networks/interface.ts';
import type { Deployment } from '../../compose/cluster.ts';
import { creationOf, missingSpec } from '../../compose/network-checks.ts';
import { isPredefined, usersOf } from '../../compose/networks.ts';
import type { HostLink } from '../remote/interface.ts';
import type { TargetHost } from './target-host.ts';

export interface MissingNetwork {
  readonly spec: NetworkSpec;
  readonly creator: HostLink;
}

/** `links` are the hosts that have answered. Throws OverlaydError. */
export function missingNetworks(
  deployment: Deployment,
  targets: readonly TargetHost[],
  links: readonly HostLink[],
): MissingNetwork[] {
  for (const host of targets) refuseMissingExternal(host);

  const used = deployment.networks.filter(
    (network) =>
      network.kind === 'mapped' && targets.some(({ services }) => usersOf(network, services).length > 0),
  );
  const creator = links.find((link) =>
    deployment.cluster.hosts.some(
      ({ name, allowedNetworks }) => name === link.name && allowedNetworks === undefined,
    ),
  );
  // Two keys of the file may name the same network.
  return Array.from(new Map(used.map((network) => [network.name, network])).values()).flatMap((network) => {
    const spec = missingSpec(network, deployment);
    if (spec === undefined) return [];
    if (creator !== undefined) return { spec, creator };
    throw refusal(
      `network "${network.name}" does not exist, and only workers have answered, which may not create it`,
      `On an administrator, run "${creationOf(network, deployment)}".`,
    );
  });
}

/** The word "external" says that the project does not own the network. */
function refuseMissingExternal({ name: host, deployment, services }: TargetHost): void {
  for (const network of deployment.networks) {
    const { name, kind } = network;
    if (kind !== 'external' || isPredefined(network) || usersOf(network, services).length === 0) continue;
    if (deployment.existing.has(name) || deployment.engine.byName.has(name)) continue;
    const command = creationOf(network, deployment);
    throw refusal(
      `the external network "${name}" exists neither in the cluster nor on host ${host}`,
      command === undefined ? 'Create it on that host.' : `Create it with "${command}".`,
    );
  }
}

function refusal(message: string, hint: string): OverlaydError {
  return new OverlaydError('OVL_COMPOSE_NETWORK', printable(message), { hint: printable(hint) });
}

/** Whether the project has networks of its own, and the cluster has none of them. */
export function isFirstDeployment({ networks, existing }: Deployment): boolean {
  const own = networks.filter(({ kind }) => kind === 'mapped');
  return own.length > 0 && own.every(({ name }) => !existing.has(name));
}
