/**
 * Builds the `docker network create` commands for a network.
 *
 * With overlayd's own driver the command is the same on every host. It contains `--subnet` because Docker
 * requests a subnet before it tells the network's name; this way `docker network inspect` is right on every
 * host, and `--ip` is accepted.
 *
 * For macvlan `-d` is required: without it Docker creates a bridge network and silently ignores `parent`.
 * Docker allocates addresses per host, so two hosts with the same subnet need disjoint `--ip-range`s. Without
 * a gateway that leads out of the network `--internal` is required; otherwise Docker invents a gateway and
 * sends the containers' default route there.
 */
import { quoted } from '../../platform/base/shell.ts';

interface DockerSubnet {
  readonly subnet: string;
  readonly gateway?: string | undefined;
  readonly ipRange?: string | undefined;
}

export interface DockerNetwork extends DockerSubnet {
  readonly name: string;
  readonly tap: string;
  /** For the second family. */
  readonly second?: DockerSubnet | undefined;
  /** Whether one of its gateways leads out of the network. */
  readonly hasEgress: boolean;
  /** Further arguments, such as `-o`, `macvlan_mode=vepa`. */
  readonly words?: readonly string[];
}

/** With overlayd's own driver, by its name in Docker. `words`: further arguments. */
export function driverLine(
  driver: string,
  name: string,
  subnets: readonly string[],
  words: readonly string[] = [],
): string {
  return [
    `docker network create -d ${quoted(driver)} --ipam-driver ${quoted(driver)}`,
    ...words.map(quoted),
    ...ipv6Flag(subnets),
    ...subnets.map((subnet) => `--subnet ${subnet}`),
    quoted(name),
  ].join(' ');
}

/**
 * The command that gives Docker a network of the cluster. The driver takes all other settings from that
 * network.
 */
export function networkLine(
  driver: string,
  network: {
    readonly name: string;
    readonly subnet?: string | undefined;
    readonly subnet6?: string | undefined;
    readonly internal?: boolean | undefined;
  },
): string {
  const subnets = [network.subnet, network.subnet6].filter((subnet) => subnet !== undefined);
  return driverLine(driver, network.name, subnets, network.internal === true ? ['--internal'] : []);
}

export function macvlanLine(network: DockerNetwork): string {
  const { name, tap, second, hasEgress, words = [], ...first } = network;
  const subnets = second === undefined ? [first] : [first, second];
  return [
    `docker network create -d macvlan -o parent=${quoted(tap)}`,
    ...words.map(quoted),
    ...(hasEgress ? [] : ['--internal']),
    ...ipv6Flag(subnets.map(({ subnet }) => subnet)),
    ...subnets.flatMap(({ subnet, gateway, ipRange }) => [
      `--subnet ${subnet}`,
      ...(gateway === undefined ? [] : [`--gateway ${gateway}`]),
      ...(ipRange === undefined ? [] : [`--ip-range ${ipRange}`]),
    ]),
    quoted(name),
  ].join(' ');
}

const ipv6Flag = (subnets: readonly string[]): string[] =>
  subnets.some((subnet) => subnet.includes(':')) ? ['--ipv6'] : [];
