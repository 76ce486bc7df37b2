/** Warns of what a project needs and the cluster does not have now. Each cause gets one warning. */
import { listed, listedHosts } from '../../platform/base/findings/limits.ts';
import type { ServiceBackend } from '../../overlay/services/schemas.ts';
import type { Deployment } from './cluster.ts';
import { networkWarnings, overlaydNetworks } from './network-checks.ts';
import { attachmentOf } from './network-definition.ts';
import { networksOf, usersOf } from './networks.ts';
import type { PlacedService } from './placement.ts';
import { containersPerHost } from './project.ts';
import { hasMesh } from './published-ports.ts';
import { quotedNames, servicesThat } from './service-groups.ts';

export function clusterWarnings(deployment: Deployment): string[] {
  const { services, cluster } = deployment;
  const down = cluster.hosts.filter(
    ({ name, isDown }) => isDown && services.some(({ hosts }) => hosts.includes(name)),
  );
  // Two keys of the file may name the same network.
  const warnings = new Set([
    ...networkWarnings(deployment),
    ...down.map(
      ({ name }) =>
        `host ${name} is down, and no other host takes over its services. Start it, or change their hosts.`,
    ),
    ...(deployment.isRolledOut ? [] : [...clusterObstacles(deployment), ...strayWarnings(deployment)]),
  ]);
  return [...warnings];
}

/** The warnings after which a container is sure not to start. */
export function clusterObstacles(deployment: Deployment): string[] {
  return [...workerWarnings(deployment), ...addressWarning(deployment), ...portWarnings(deployment)];
}

function workerWarnings(deployment: Deployment): string[] {
  return deployment.cluster.hosts.flatMap(({ name: host, allowedNetworks = ['*'] }) => {
    const own = deployment.services.filter(({ hosts }) => hosts.includes(host));
    const needed = overlaydNetworks(deployment).filter((network) => usersOf(network, own).length > 0);
    const denied = [...new Set(needed.map(({ name }) => name)).difference(new Set(allowedNetworks))];
    if (allowedNetworks.includes('*') || denied.length === 0) return [];
    const names = quotedNames(denied.map((name) => ({ name })));
    return `the worker ${host} may not use ${denied.length > 1 ? 'networks' : 'network'} ${names}, which its services need. On an administrator, run "overlayd peers demote ${host} --add-networks ${denied.join(',')}".`;
  });
}

/** Compose refuses a fixed address for several containers of one host, but cannot see the other hosts. */
function addressWarning(deployment: Deployment): string[] {
  const found = deployment.services
    .filter(({ hosts }) => hosts.length > 1)
    .flatMap((service) =>
      networksOf(service.definition, overlaydNetworks(deployment)).flatMap(({ key }) => {
        const attachment = attachmentOf(service.definition.networks.get(key));
        const keys = (['ipv4_address', 'ipv6_address', 'mac_address'] as const).filter(
          (each) => attachment[each],
        );
        return keys.map((each) => `${each} of "${service.name}"`);
      }),
    );
  if (found.length === 0) return [];
  return [
    `only one container can have a fixed address, but these belong to services on several hosts: ${listed([...new Set(found)])}. Remove the address, or give the service one host.`,
  ];
}

/** The services that the same fix helps share a warning. */
function portWarnings(deployment: Deployment): string[] {
  const conflicts = deployment.services.flatMap((service) => portConflict(service, deployment) ?? []);
  return Array.from(
    Map.groupBy(conflicts, ({ network }) => network),
    ([network, group]) => {
      const mesh =
        network === undefined
          ? ''
          : `, or open the network's ports on all hosts with "overlayd networks update ${network} --opt mesh"`;
      const ports = listed(group.map(({ port }) => port));
      return `${servicesThat(group, 'has', 'have')} several containers on a host, but only one can publish port ${ports}. Publish a range of ports${mesh}.`;
    },
  );
}

/**
 * Replicas on one host can share a port only if it is a mesh port, which has no address. `network` is the one
 * whose option `mesh` would end the conflict.
 */
function portConflict(
  service: PlacedService,
  deployment: Deployment,
): { name: string; port: string; network: string | undefined } | undefined {
  const { name, definition } = service;
  const networks = networksOf(definition, overlaydNetworks(deployment));
  const isMesh = networks.some((each) => hasMesh(each, deployment));
  const port = definition.ports.find(
    ({ published = '', host_ip: address }) =>
      /^[1-9]\d*$/.test(published) && (!isMesh || address !== undefined),
  );
  if (containersPerHost(definition) < 2 || port === undefined) return undefined;

  const network = port.host_ip === undefined ? networks.find((each) => !each.definition.internal) : undefined;
  return { name, port: port.published!, network: network?.name };
}

/** Finds the running containers on hosts that the files no longer name for their services. */
function strayWarnings(deployment: Deployment): string[] {
  const strays = deployment.services
    .map((service) => ({ name: service.name, hosts: listedHosts(strayHosts(service, deployment)) }))
    .filter(({ hosts }) => hosts !== '');
  return Array.from(
    Map.groupBy(strays, ({ hosts }) => hosts),
    ([hosts, group]) => {
      const subject = servicesThat(
        group,
        `still runs on ${hosts}, and gets`,
        `still run on ${hosts}, and get`,
      );
      return `${subject} connections there. Once the override there is up to date, "docker compose up -d" removes the containers. Volumes do not move.`;
    },
  );
}

function strayHosts(service: PlacedService, deployment: Deployment): Set<string> {
  return new Set(runningBackends(service, deployment).map(({ host }) => host)).difference(
    new Set(service.hosts),
  );
}

/** The service's containers that the cluster knows, once for each of its networks. */
export function runningBackends(
  { name, definition }: PlacedService,
  deployment: Deployment,
): ServiceBackend[] {
  const prefix = `${deployment.projectName}-${name}-`;
  // Another project on the network may have a service of the same name.
  const isOwn = (container: string): boolean =>
    container === definition.container_name ||
    container.replaceAll('_', '-').startsWith(prefix.replaceAll('_', '-'));
  return networksOf(definition, overlaydNetworks(deployment))
    .flatMap((network) => deployment.existing.get(network.name)?.services ?? [])
    .filter((each) => each.name === name.toLowerCase())
    .flatMap(({ members }) => members)
    .filter(({ container }) => isOwn(container));
}
