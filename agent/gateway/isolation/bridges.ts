/**
 * Decides which of this host's bridges carry containers.
 *
 * Docker knows its bridges, but it may be down or out of reach, and it lists a bridge only after creating it. So a bridge with nothing
 * but veth ports counts as a container bridge until Docker has listed its networks without it.
 */
import type { DockerNetwork } from '../../docker/client/schemas.ts';
import type { Link } from '../../io/links.ts';

type LinkFacts = Pick<Link, 'index' | 'name' | 'kind' | 'master'>;

const NAME_OPTION = 'com.docker.network.bridge.name';
const DOCKER_NAME = /^(docker0|docker_gwbridge|br-[0-9a-f]{12})$/;

export class Bridges {
  #dockers: ReadonlySet<string> = new Set();
  /** Indexes of the interfaces that existed when Docker last listed its networks. */
  #compared: ReadonlySet<number> = new Set();

  setDockerNetworks(
    networks: readonly Pick<DockerNetwork, 'Driver' | 'Options'>[],
    links: readonly LinkFacts[],
  ): void {
    const bridges = networks.filter(({ Driver }) => Driver === 'bridge');
    this.#dockers = new Set(bridges.flatMap(({ Options }) => Options[NAME_OPTION] ?? []));
    this.#compared = new Set(links.map(({ index }) => index));
  }

  /** The names of the bridges without containers. `underlay`: interfaces through which other hosts reach this one, even if containers use them too. */
  others(links: readonly LinkFacts[], underlay: ReadonlySet<string>): string[] {
    const withOtherPorts = new Set(
      links.flatMap(({ kind, master }) => (kind === 'veth' ? [] : (master ?? []))),
    );
    const hasContainers = ({ index, name }: LinkFacts): boolean =>
      DOCKER_NAME.test(name) ||
      this.#dockers.has(name) ||
      !(this.#compared.has(index) || withOtherPorts.has(index));
    return links
      .filter((link) => link.kind === 'bridge' && (underlay.has(link.name) || !hasContainers(link)))
      .map(({ name }) => name);
  }
}
