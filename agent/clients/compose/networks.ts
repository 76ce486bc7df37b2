/**
 * Decides which networks of a project belong on overlayd, and under which names.
 *
 * A network without a driver is an overlay network in a stack file, and is treated so in every file. That
 * keeps its containers connected wherever they are placed.
 */
import { OverlaydError } from '../../platform/base/errors.ts';
import { printable } from '../../platform/cli/output.ts';
import { NAME_PATTERN } from '../../overlay/networks/given-options.ts';
import { isDriver } from '../../runtimes/engine-api/driver-name.ts';
import type { ComposeNetwork } from './network-definition.ts';
import type { PlacedService } from './placement.ts';
import type { ComposeService, Project } from './project.ts';

const DEFAULT_KEY = 'default';

export interface ProjectNetwork {
  /** The key under `networks`. */
  readonly key: string;
  /** The name in the cluster. It is also the name in Docker, except with the driver's option `name`. */
  readonly name: string;
  readonly definition: ComposeNetwork;
  /**
   * - `mapped`: the override declares it as an external network, which the cluster must have.
   * - `external`: the user has declared it so, and it may be a network of overlayd or of one host.
   * - `created`: Compose creates it with overlayd's driver.
   * - `local`: it has another driver.
   */
  readonly kind: 'mapped' | 'external' | 'created' | 'local';
}

export const isOwnDriver = (driver = ''): boolean => isDriver(driver, 'overlayd');

/** Whether the driver puts containers on the LAN of an interface of their host. */
export const isLanDriver = (driver = ''): boolean => driver === 'macvlan' || driver === 'ipvlan';

/** Whether it is one of the networks that Docker has on every host. A container has no aliases there. */
export const isPredefined = ({ kind, name }: ProjectNetwork): boolean =>
  kind === 'external' && ['host', 'bridge', 'none'].includes(name);

/** `chosen` is the value of --network, and `known` has the cluster's networks. Throws OverlaydError. */
export function projectNetworks(
  project: Project,
  chosen: string | undefined,
  known: readonly string[] = [],
): ProjectNetwork[] {
  if (chosen !== undefined) checkReplaceable(project.networks.get(DEFAULT_KEY));

  const networks = Array.from(project.networks, ([key, definition]): ProjectNetwork => {
    const kind = kindOf(definition);
    const network = { key, definition, kind, name: nameOf(definition, kind) };
    if (key !== DEFAULT_KEY) return network;
    if (chosen !== undefined) return { ...network, kind: 'mapped', name: chosen };

    const isMapped = kind === 'mapped' || (kind === 'local' && definition.driver === 'bridge');
    return isMapped ? { ...network, kind: 'mapped', name: defaultName(project, definition, known) } : network;
  });
  for (const network of networks) if (network.kind === 'mapped') checkName(network);
  return networks;
}

export function usersOf({ key }: ProjectNetwork, services: readonly PlacedService[]): PlacedService[] {
  return services.filter(({ definition }) => definition.networks.has(key));
}

/** Those of `networks` to which the service is attached. */
export function networksOf(service: ComposeService, networks: readonly ProjectNetwork[]): ProjectNetwork[] {
  return networks.filter(({ key }) => service.networks.has(key));
}

function kindOf({ external, driver = 'overlay' }: ComposeNetwork): ProjectNetwork['kind'] {
  if (external) return 'external';
  if (driver === 'overlay') return 'mapped';
  return isOwnDriver(driver) ? 'created' : 'local';
}

function nameOf(
  { name, driver_opts: options, labels }: ComposeNetwork,
  kind: ProjectNetwork['kind'],
): string {
  return kind === 'created' ? (options.get('name') ?? labels.get('overlayd.name') ?? name) : name;
}

/** The name that Compose and Swarm give a default network without a `name`. */
export const composeDefaultName = (projectName: string): string => `${projectName}_${DEFAULT_KEY}`;

/**
 * A name that the file gives the default network counts like --network. Otherwise the network keeps the name
 * from Compose if something depends on that name, unless the project already has a network of its own name.
 */
function defaultName(project: Project, { name }: ComposeNetwork, known: readonly string[]): string {
  if (name !== composeDefaultName(project.name)) return name;
  if (known.includes(project.name)) return project.name;

  const isInUse = known.includes(name) || project.services.values().some((each) => mentions(each, name));
  return isInUse ? name : project.name;
}

/** Whether a setting of the service contains the network's name, as `traefik.docker.network` does. */
export function mentions(service: ComposeService, name: string): boolean {
  const { labels, deploy, environment, command, entrypoint } = service;
  const text = JSON.stringify([labels, deploy, environment, command, entrypoint], (_key, value: unknown) =>
    value instanceof Map ? [...value] : value,
  );
  return text.split(/[^\w-]+/).includes(name);
}

function checkReplaceable(definition: ComposeNetwork | undefined): void {
  if (definition === undefined) {
    throw usage(
      '--network has no effect, because no service is on the default network',
      'Omit the flag. To choose another network of overlayd, set its "name" in the Compose file.',
    );
  }
  if (isLanDriver(definition.driver)) {
    throw usage(
      `--network would take the services off the LAN, because the default network has the driver ${definition.driver}`,
      'Omit the flag. To connect the services through overlayd too, give them a second network without a driver.',
    );
  }
}

function checkName({ key, name }: ProjectNetwork): void {
  if (NAME_PATTERN.test(name)) return;
  const place = key === DEFAULT_KEY ? 'with --network' : `as "name" of network "${key}" in the Compose file`;
  throw usage(
    `"${printable(name)}" is not a valid name for an overlayd network`,
    `Give a name ${place}: 1 to 63 letters, digits, dots, dashes or underscores, starting with a letter or digit.`,
  );
}

function usage(message: string, hint: string): OverlaydError {
  return new OverlaydError('OVL_USAGE', message, { hint, exitCode: 2 });
}
