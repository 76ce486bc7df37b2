/**
 * Decides which networks of a project belong on overlayd, and under which names.
 *
 * A network without a driver is an overlay network in a stack file, and is treated so in every file. That
 * keeps its containers connected wherever they are placed.
 */
import { OverlaydError } from '../../platform/base/errors.ts';
import { printable } from '../../platform/cli/output.ts';
import { NAME_PATTERN, truthOf } from '../../overlay/networks/given-options.ts';
import type { NetworkSpec } from '../../overlay/networks/interface.ts';
import type { ComposeNetwork } from './network-definition.ts';
import type { Project } from './project.ts';

const DEFAULT_KEY = 'default';
/** The managed plugin has a tag. */
const OWN_DRIVER = /^overlayd(?::|$)/;
const MTU_OPTION = 'com.docker.network.driver.mtu';

export interface ProjectNetwork {
  /** The key under `networks`. */
  readonly key: string;
  /** The name in Docker and in the cluster. */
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

/** `chosen` is the value of --network. Throws OverlaydError. */
export function projectNetworks(project: Project, chosen: string | undefined): ProjectNetwork[] {
  if (chosen !== undefined && !project.networks.has(DEFAULT_KEY)) {
    throw new OverlaydError(
      'OVL_USAGE',
      '--network has no effect, because no service is on the default network',
      {
        hint: 'Omit the flag. To choose another network of overlayd, set its "name" in the Compose file.',
        exitCode: 2,
      },
    );
  }

  const networks = Array.from(project.networks, ([key, definition]): ProjectNetwork => {
    if (key === DEFAULT_KEY) return { key, definition, ...defaultNetwork(project.name, definition, chosen) };
    return { key, definition, name: definition.name, kind: kindOf(definition) };
  });
  for (const network of networks) if (network.kind === 'mapped') checkName(network);
  return networks;
}

/** A name that the file gives the default network counts like --network. */
function defaultNetwork(
  projectName: string,
  definition: ComposeNetwork,
  chosen: string | undefined,
): Pick<ProjectNetwork, 'name' | 'kind'> {
  if (chosen !== undefined) return { name: chosen, kind: 'mapped' };
  const { name, external } = definition;
  if (kindOf(definition) === 'created') return { name, kind: 'created' };
  const isUnnamed = !external && name === `${projectName}_${DEFAULT_KEY}`;
  return { name: isUnnamed ? projectName : name, kind: 'mapped' };
}

function kindOf({ external, driver = 'overlay' }: ComposeNetwork): ProjectNetwork['kind'] {
  if (external) return 'external';
  if (driver === 'overlay') return 'mapped';
  return OWN_DRIVER.test(driver) ? 'created' : 'local';
}

function checkName({ key, name }: ProjectNetwork): void {
  if (NAME_PATTERN.test(name)) return;
  const place = key === DEFAULT_KEY ? 'with --network' : `as "name" of network "${key}" in the Compose file`;
  throw new OverlaydError('OVL_USAGE', `"${printable(name)}" is not a valid name for an overlayd network`, {
    hint: `Give a name ${place}: 1 to 63 letters, digits, dots, dashes or underscores, starting with a letter or digit.`,
    exitCode: 2,
  });
}

/** Whether the file turns on an option of the driver. An option without a value is on. */
export function hasOption({ driver_opts: options }: ComposeNetwork, name: string): boolean {
  return options.has(name) && options.get(name)!.toLowerCase() !== 'false';
}

/** Undefined if the file leaves encryption to the cluster. Only a clear "no" turns it off. */
function encryptionOf({ driver_opts: options, labels }: ComposeNetwork): boolean | undefined {
  const texts = [options.get('encrypted'), labels.get('overlayd.encrypted')].filter(
    (text) => text !== undefined,
  );
  return texts.length === 0 ? undefined : texts.some((text) => truthOf(text) !== false);
}

/** The settings of the file that an overlayd network can have too. */
export function specOf({ name, definition }: ProjectNetwork): NetworkSpec {
  const pools = definition.ipam?.config ?? [];
  const ipv4 = pools.find(({ subnet }) => subnet?.includes(':') === false);
  const ipv6 = pools.find(({ subnet }) => subnet?.includes(':') === true);
  const mtu = Number(definition.driver_opts.get(MTU_OPTION));
  const encrypted = encryptionOf(definition);
  return {
    name,
    ...(ipv4?.subnet !== undefined && { subnet: ipv4.subnet }),
    ...(ipv4?.gateway !== undefined && { gateway: ipv4.gateway }),
    ...(ipv6?.subnet !== undefined && { subnet6: ipv6.subnet }),
    ...(ipv6?.gateway !== undefined && { gateway6: ipv6.gateway }),
    ...(mtu > 0 && { mtu }),
    ...(encrypted !== undefined && { encrypted }),
    internal: definition.internal,
  };
}
