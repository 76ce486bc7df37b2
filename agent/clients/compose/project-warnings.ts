/** Warns of the settings in a project that do not work across hosts. They follow from the files alone. */
import { listedHosts } from '../../platform/base/findings/limits.ts';
import { localNetworkWarnings } from './local-networks.ts';
import type { ProjectNetwork } from './networks.ts';
import type { PlacedService } from './placement.ts';
import { containerReferences } from './project.ts';
import type { Project } from './project.ts';
import { areApart, described, hostsOf } from './service-groups.ts';

/** Services mount these directories to reach their own host, and not each other. */
const SYSTEM_PATH = /^\/(?:$|(?:dev|etc|proc|run|sys|var\/run|var\/lib\/docker|var\/log)(?:\/|$))/;
const NETWORK_FILE_SYSTEM = /^(?:nfs|cifs|smb|ceph|glusterfs)/;

export function projectWarnings(
  project: Project,
  services: readonly PlacedService[],
  networks: readonly ProjectNetwork[],
): string[] {
  const hostsWithout = (service: PlacedService, target: string): string[] => {
    const present = services.find(({ name }) => name === target)?.hosts;
    return service.hosts.filter((host) => present?.includes(host) === false);
  };
  return [
    ...volumeWarnings(project, services),
    ...bindMountWarnings(services),
    ...localNetworkWarnings(networks, services),
    ...services.flatMap((service) => [
      ...referenceWarnings(service, (target) => hostsWithout(service, target), networks),
      ...swarmWarnings(service),
    ]),
  ];
}

function volumeWarnings({ volumes }: Project, services: readonly PlacedService[]): string[] {
  return [...volumes].flatMap(([name, { driver = 'local', driver_opts: options }]) => {
    if (driver !== 'local' || NETWORK_FILE_SYSTEM.test(options.get('type') ?? '')) return [];
    const users = services.filter(({ definition }) =>
      definition.volumes.some(({ type, source }) => type === 'volume' && source === name),
    );
    // An agent that runs on every host is meant to keep its own state there.
    if (hostsOf(users).size < 2 || (users.length === 1 && users[0]!.isGlobal)) return [];
    return `volume "${name}" is used by ${described(users)}, but each host has its own copy. If they must share the data, run them on one host, or use a network file system.`;
  });
}

/** Services that only read a directory usually get it with the project's files. */
function bindMountWarnings(services: readonly PlacedService[]): string[] {
  const usersByPath = new Map<string, Set<PlacedService>>();
  const written = new Set<string>();
  for (const service of services) {
    for (const { type, source, read_only: isReadOnly } of service.definition.volumes) {
      if (type !== 'bind' || source === undefined || SYSTEM_PATH.test(source)) continue;
      usersByPath.getOrInsertComputed(source, () => new Set<PlacedService>()).add(service);
      if (isReadOnly !== true) written.add(source);
    }
  }
  return [...written].flatMap((path) => {
    const users = [...usersByPath.get(path)!];
    if (!areApart(users)) return [];
    return `${path} is mounted by ${described(users)}, but each host has its own copy. If they must share the data, run them on one host, or use a network file system.`;
  });
}

/** `hostsWithout` returns the hosts of the service on which another service does not run. */
function referenceWarnings(
  service: PlacedService,
  hostsWithout: (target: string) => string[],
  networks: readonly ProjectNetwork[],
): string[] {
  const { name, definition } = service;
  const warning = (setting: string, target: string, effect: string): string[] => {
    const hosts = hostsWithout(target);
    if (hosts.length === 0) return [];
    return [
      `service "${name}" has ${setting} "${target}", which does not run on ${listedHosts(hosts)}. ${effect}`,
    ];
  };

  const containers = containerReferences(definition).flatMap(({ key, target }) =>
    warning(`${key} for`, target, 'Compose cannot start the project there, so give both the same hosts.'),
  );
  const links = definition.links.flatMap((link) => {
    const [target = '', alias = target] = link.split(':');
    const effect =
      alias === target
        ? 'The name resolves without the link, so remove the link.'
        : `The alias "${alias}" does not resolve there, so move it to the network aliases of "${target}".`;
    return warning('links to', target, effect);
  });
  // Compose gives every dependency without a condition the condition service_started.
  const conditions = [...definition.depends_on].flatMap(([target, { condition = 'service_started' }]) => {
    if (condition === 'service_started') return [];
    const network = networks.find(({ key, kind }) => kind !== 'local' && definition.networks.has(key));
    const only = network !== undefined && definition.networks.size === 1 ? ` --network ${network.name}` : '';
    const fix =
      condition === 'service_healthy'
        ? `first run "overlayd wait --for service=${target}${only}"`
        : `let "${target}" finish first`;
    return warning(`depends_on with ${condition} for`, target, `Compose does not wait there, so ${fix}.`);
  });
  return [...containers, ...links, ...conditions];
}

/** Compose accepts these settings of a stack file, but gives them another meaning. */
function swarmWarnings({ name, definition: { deploy, hostname }, hosts }: PlacedService): string[] {
  const { replicas = 0 } = deploy;
  const warnings: string[] = [];
  if (replicas > 0 && hosts.length > 1) {
    warnings.push(
      `service "${name}" gets ${replicas * hosts.length} containers, because deploy.replicas counts on each of its ${hosts.length} hosts. Replace it with "scale", and give the number for one host.`,
    );
  }
  if (hostname?.includes('{{')) {
    warnings.push(
      `service "${name}" has a template in its hostname, which only Swarm fills in. Remove it, or use a variable.`,
    );
  }
  return warnings;
}
