/** Keeps a port with `mode: host` on its container's host, where a network would make it a mesh port. */
import { existsSync } from 'node:fs';
import { optionOf } from '../../overlay/networks/options.ts';
import type { Deployment } from './cluster.ts';
import { effectiveSpec } from './network-settings.ts';
import { networksOf } from './networks.ts';
import type { ProjectNetwork } from './networks.ts';
import type { ComposeService, Project } from './project.ts';
import { isStackFile } from './swarm/stack-file.ts';

const BINDING_OPTION = 'com.docker.network.bridge.host_binding_ipv4';

type Networks = Pick<Deployment, 'networks' | 'existing'>;
type Port = ComposeService['ports'][number];

/** Whether the network opens ports on all hosts. Undefined if the user has yet to create it. */
export function hasMesh(network: ProjectNetwork, { existing }: Networks): boolean | undefined {
  if (network.kind === 'local') return false;
  const isMesh = optionOf(effectiveSpec(network, existing), 'mesh');
  return isMesh || existing.has(network.name) || network.kind === 'created' ? isMesh : undefined;
}

/**
 * Returns all ports of the service, or undefined if they can stay as they are. A port with an address is
 * never a mesh port. New ports recreate the containers, so an ordinary project keeps them while that is safe.
 */
export function boundPorts(project: Project, service: ComposeService, state: Networks): Port[] | undefined {
  const networks = networksOf(service, state.networks);
  const mayBeMesh = (network: ProjectNetwork): boolean =>
    isStackFile(project) ? network.kind !== 'local' : hasMesh(network, state) !== false;
  // The wildcard address would replace the default address that the file gives the network's ports.
  const hasDefaultAddress = networks.some(({ definition }) => definition.driver_opts.has(BINDING_OPTION));
  if (!service.ports.some(needsAddress) || !networks.some(mayBeMesh) || hasDefaultAddress) return undefined;

  // Only a kernel with IPv6 has this file, and another one could not bind the port.
  const addresses = existsSync('/proc/net/if_inet6') ? ['0.0.0.0', '::'] : ['0.0.0.0'];
  return service.ports.flatMap((port) =>
    needsAddress(port) ? addresses.map((address) => ({ ...port, host_ip: address })) : [port],
  );
}

function needsAddress({ mode, host_ip: address }: Port): boolean {
  return mode === 'host' && address === undefined;
}
