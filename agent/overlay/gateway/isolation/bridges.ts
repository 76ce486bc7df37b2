/**
 * Decides which of this host's bridges carry containers.
 *
 * Docker knows its bridges, but it may be down or out of reach, and it lists a bridge only after creating it.
 * So a bridge with nothing but veth ports counts as a container bridge until Docker has listed its networks
 * without it.
 */
import type { Link } from '../../../platform/io/netlink/links.ts';

type LinkFacts = Pick<Link, 'index' | 'name' | 'kind' | 'master'>;

const DOCKER_NAME = /^(docker0|docker_gwbridge|br-[0-9a-f]{12})$/;

/** The kinds of ports that lead to this host's own containers and virtual machines, or nowhere. */
const LOCAL_PORTS: ReadonlySet<string> = new Set(['veth', 'tun', 'dummy']);

/**
 * The names of the bridges that connect only containers and virtual machines of this host, whichever program
 * has created them.
 */
export function internalBridges(links: readonly LinkFacts[], underlay: ReadonlySet<string>): string[] {
  const external = new Set(
    links.flatMap(({ kind, master }) => (LOCAL_PORTS.has(kind) ? [] : (master ?? []))),
  );
  return links.flatMap(({ index, name, kind }) =>
    kind === 'bridge' && !external.has(index) && !underlay.has(name) ? name : [],
  );
}

export class Bridges {
  #containerBridges: ReadonlySet<string> = new Set();
  /** Indexes of the interfaces that existed when Docker last listed its networks. */
  #compared: ReadonlySet<number> = new Set();

  setContainerBridges(names: readonly string[], links: readonly LinkFacts[]): void {
    this.#containerBridges = new Set(names);
    this.#compared = new Set(links.map(({ index }) => index));
  }

  /** The names of Docker's bridges, except those through which other hosts reach this one. */
  ofDocker(links: readonly LinkFacts[], underlay: ReadonlySet<string>): string[] {
    return links.flatMap(({ name }) => (this.#isOfDocker(name) && !underlay.has(name) ? name : []));
  }

  /**
   * Returns the names of the bridges that are exempt from isolation. `underlay` lists the interfaces through
   * which other hosts reach this one; they are exempt even if containers use them too.
   */
  others(links: readonly LinkFacts[], underlay: ReadonlySet<string>): string[] {
    const withOtherPorts = new Set(
      links.flatMap(({ kind, master }) => (kind === 'veth' ? [] : (master ?? []))),
    );
    const hasContainers = ({ index, name }: LinkFacts): boolean =>
      this.#isOfDocker(name) || !(this.#compared.has(index) || withOtherPorts.has(index));
    return links
      .filter((link) => link.kind === 'bridge' && (underlay.has(link.name) || !hasContainers(link)))
      .map(({ name }) => name);
  }

  #isOfDocker(name: string): boolean {
    return DOCKER_NAME.test(name) || this.#containerBridges.has(name);
  }
}
