/** Warns of services that look for containers in Docker's API, which lacks those of other hosts. */
import { dirname } from 'node:path';
import { listedHosts } from '../../../platform/base/findings/limits.ts';
import { optionOf } from '../../../overlay/networks/options.ts';
import { discoverySocketPath } from '../../../inspect/discovery/socket-path.ts';
import type { Deployment } from '../cluster.ts';
import { effectiveSpec } from '../network-settings.ts';
import { networksOf, usersOf } from '../networks.ts';
import type { ProjectNetwork } from '../networks.ts';
import type { PlacedService } from '../placement.ts';
import { areApart, described, hostsOf, quotedNames, servicesThat } from '../service-groups.ts';
import { swarmProviderSettings } from '../swarm/swarm-only.ts';
import { apiReaders, discoveredNetworks } from './docker-api.ts';
import type { ApiReader } from './docker-api.ts';
import {
  TRAEFIK,
  TRAEFIK_FLAG,
  VIEW_DIRECTORY,
  asksSwarm,
  findProxies,
  hasSwarmRoute,
  knownKind,
  swarmStep,
} from './proxies.ts';
import type { Proxy } from './proxies.ts';

/** `adminSocket` is the socket of this host's daemon, next to which discovery has its own. */
export function apiWarnings(deployment: Deployment, adminSocket: string): string[] {
  const { services } = deployment;
  const readers = apiReaders(services, (service) => knownKind(service) !== undefined);
  const viewers = services.filter((service) => discoveredNetworks(service).length > 0);
  const proxies = findProxies(services, new Set([...readers.map(({ service }) => service), ...viewers]));

  const proxyWarnings = proxies.flatMap((proxy) => {
    const reader = readers.find(({ service }) => service === proxy.service);
    if (viewers.includes(proxy.service) && proxy.kind.endpointStep !== undefined)
      return discoveryWarning(proxy, deployment);
    return reader === undefined ? [] : socketWarning(proxy, reader, deployment, adminSocket);
  });
  const covered = proxies
    .filter((proxy) => proxy.routed.length > 0 || asksSwarm(proxy))
    .map(({ service }) => service);
  const others = readers.filter(({ service }) => !covered.includes(service) && !viewers.includes(service));
  const hasTraefik = proxies.some(({ kind }) => kind === TRAEFIK);
  return [
    ...proxyWarnings,
    ...(hasTraefik ? [] : outsideProxyWarning(deployment, adminSocket)),
    ...readerWarning(others, services),
  ];
}

function socketWarning(
  proxy: Proxy,
  { socketProxy }: ApiReader,
  deployment: Deployment,
  adminSocket: string,
): string[] {
  const { service, kind, routed } = proxy;
  // The connections to a socket proxy with replicas go to any of its hosts.
  const isErratic = socketProxy !== undefined && socketProxy.hosts.length > 1;
  const unseen = routed.filter((each) => isErratic || areApart([socketProxy ?? service, each]));
  if (unseen.length === 0 && !asksSwarm(proxy)) return [];

  const problem = asksSwarm(proxy)
    ? `the proxy ${described([service])} asks Swarm for its routes, and Swarm does not know the containers of Compose.`
    : `the proxy ${described([service])} finds its routes through Docker's socket${behind(socketProxy)}, which shows only one host, so it misses containers of ${described(unseen)}.`;
  if (kind.endpointStep === undefined)
    return [`${problem} Give them the same hosts, or use a proxy that reads labels, such as Traefik.`];
  const network = busiestNetwork(routed, networksOf(service.definition, deployment.networks));
  if (network === undefined)
    return [
      `${problem} Attach the proxy to a network of overlayd, and run this command again for the next steps.`,
    ];

  const steps = [
    ...networkSteps(routed, service.hosts, network, deployment),
    `add "${viewMount(adminSocket, network)}" to the volumes of "${service.name}"`,
    kind.endpointStep(service.definition, network.name),
    ...(asksSwarm(proxy) ? [swarmStep(service.definition)] : []),
  ];
  return [`${problem} To make it see all hosts, ${steps.join('; ')}.`];
}

function behind(socketProxy: PlacedService | undefined): string {
  return socketProxy === undefined ? '' : ` behind ${described([socketProxy])}`;
}

/** The proxy already mounts the socket of a network. */
function discoveryWarning({ service, routed }: Proxy, deployment: Deployment): string[] {
  const viewed = discoveredNetworks(service);
  const network = busiestNetwork(
    routed,
    deployment.networks.filter(({ name }) => viewed.includes(name)),
  );
  if (network === undefined) return [];
  const steps = [
    ...networkSteps(routed, service.hosts, network, deployment),
    ...(swarmProviderSettings(service.definition).length > 0 ? [swarmStep(service.definition)] : []),
  ];
  if (steps.length === 0) return [];
  return [
    `the proxy "${service.name}" does not see all its routes yet. To complete them, ${steps.join('; ')}.`,
  ];
}

/** The Traefik of a stack file is often in another stack. */
function outsideProxyWarning(deployment: Deployment, adminSocket: string): string[] {
  const routed = deployment.services.filter(hasSwarmRoute);
  const attached = deployment.networks.filter((each) => usersOf(each, routed).length > 0);
  const network = busiestNetwork(routed, attached);
  if (network === undefined) return [];
  const steps = networkSteps(routed, [], network, deployment);
  if (steps.length === 0) return [];
  return [
    `${servicesThat(routed, 'has', 'have')} routes for Traefik, but a Traefik that asks Swarm does not find the containers of Compose. To make it see them, ${steps.join('; ')}; attach Traefik to network "${network.name}"; add "${viewMount(adminSocket, network)}" to its volumes; add Traefik's ${TRAEFIK_FLAG} to its command, and repeat its settings for Swarm, such as exposedByDefault, for the provider "docker".`,
  ];
}

/** Programs such as a dashboard, an updater or a log shipper. One on every host of the project sees all. */
function readerWarning(readers: readonly ApiReader[], services: readonly PlacedService[]): string[] {
  const hosts = hostsOf(services);
  const limited = readers.filter(
    ({ service, socketProxy = service }) => socketProxy.hosts.length < hosts.size,
  );
  if (limited.length === 0) return [];

  const groups = Array.from(
    Map.groupBy(limited, ({ socketProxy }) => socketProxy),
    ([socketProxy, group]) => described(group.map(({ service }) => service)) + behind(socketProxy),
  );
  return [
    `Docker's socket shows only one host, so ${groups.join(', and ')} cannot see all of the project's containers. A service that must see them needs a container with the socket on each of ${listedHosts(hosts)}.`,
  ];
}

/**
 * Discovery lists the containers of one network, so this is the network with the most routes. Among equals it
 * is an external one, because projects share such a network with their proxy.
 */
function busiestNetwork(
  routed: readonly PlacedService[],
  networks: readonly ProjectNetwork[],
): ProjectNetwork | undefined {
  const rank = (network: ProjectNetwork): number =>
    2 * usersOf(network, routed).length + Number(network.kind === 'external');
  return networks
    .filter(({ kind }) => kind !== 'local')
    .toSorted((first, second) => rank(second) - rank(first))[0];
}

/** What a network lacks before its API lists every routed service. A worker lists its own anyway. */
function networkSteps(
  routed: readonly PlacedService[],
  proxyHosts: readonly string[],
  network: ProjectNetwork,
  { cluster, existing }: Deployment,
): string[] {
  const { key, name } = network;
  const workers = cluster.hosts
    .filter((host) => host.allowedNetworks !== undefined)
    .map((host) => host.name)
    .filter((host) => hostsOf(routed).has(host) && proxyHosts.join() !== host);
  const option = workers.length > 0 ? 'discovery=all' : 'discovery';
  const present = optionOf(effectiveSpec(network, existing), 'discovery');
  const isOn = present === 'all' || (present && workers.length === 0);
  const when = existing.has(name) ? '' : ' once that network exists';
  const trust =
    workers.length > 0
      ? `, if you trust ${listedHosts(workers)} and the network's other workers with all routes`
      : '';

  const detached = routed.filter(
    ({ definition }) => definition.networks.size > 0 && !definition.networks.has(key),
  );
  return [
    ...(isOn ? [] : [`run "overlayd networks update ${name} --opt ${option}"${when}${trust}`]),
    ...(detached.length > 0 ? [`attach ${quotedNames(detached)} to network "${key}"`] : []),
  ];
}

function viewMount(adminSocket: string, { name }: ProjectNetwork): string {
  return `${dirname(discoverySocketPath(adminSocket, name))}:${VIEW_DIRECTORY}:ro`;
}
