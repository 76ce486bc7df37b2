/** Tells users who holds a port that they cannot get, and how to free it. */
import { listed } from '../../platform/base/findings/limits.ts';
import { quoted } from '../../platform/base/shell.ts';
import { keyOfPort } from './mesh-ports.ts';
import type { MeshPort, ServicePort } from './mesh-ports.ts';

export function unpublishLine(network: string, port: Omit<ServicePort, 'port'>): string {
  return `"overlayd services unpublish ${quoted(port.name)} ${keyOfPort(port)} --network ${network}"`;
}

/** The hint for a port of `overlayd services publish`. */
export function heldByService(network: string, port: ServicePort): string {
  const holder = `Port ${keyOfPort(port)} is published for "${port.name}" on network "${network}".`;
  return `${holder} To free it, run ${unpublishLine(network, port)}.`;
}

/** The hint for a port of `-p`. */
export function heldByContainers(network: string, port: string, containers: readonly string[]): string {
  const names = containers.filter((name) => name !== '').map((name) => `"${name}"`);
  const subject = containers.length === 1 ? 'container' : 'containers';
  const holder = names.length > 0 ? `the ${subject} ${listed(names)}` : `the ${subject}`;
  return `Port ${port} is published with -p by ${holder} on network "${network}". To free it, stop the ${subject}.`;
}

/** The hint for a mesh port of either kind. */
export function heldAsMeshPort(port: MeshPort): string {
  const { network, backends } = port;
  const service = network.services.find((each) => keyOfPort(each) === keyOfPort(port));
  if (service !== undefined) return heldByService(network.name, service);

  const addresses = new Set(Array.from(backends.values(), ({ ip }) => ip));
  const holders = network.endpoints.filter(({ ips }) => ips.some((ip) => addresses.has(ip)));
  const containers = holders.map(({ names: [name = ''] }) => name);
  return heldByContainers(network.name, keyOfPort(port), containers);
}
