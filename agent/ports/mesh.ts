/** The ports that all hosts open, as this host knows them now: which network has each, and what leads there. */
import { randomInt } from 'node:crypto';
import { monotonicMs } from '../base/clock.ts';
import type { Finding } from '../base/finding.ts';
import type { PublishedPort } from '../docker/driver/driver-store.ts';
import type { PortMapping } from '../docker/driver/messages.ts';
import type { LeftOut } from '../services/service-rows.ts';
import { meshLimits } from './limits.ts';
import { canBeMeshPort, meshPorts, portKey } from './mesh-ports.ts';
import type { MeshNetwork, MeshPort } from './mesh-ports.ts';
import { openMeshPort, meshTargets } from './mesh-targets.ts';
import type { OpenMeshPort, DnatTarget } from './mesh-targets.ts';
import { DYNAMIC_PORTS, RANDOM_PORT_ATTEMPTS, portTaken } from './reserve.ts';

export interface MeshOptions {
  /** Those with `--opt mesh`, older ones first. */
  readonly networks: () => readonly MeshNetwork[];
  /** The containers of these ports. Returns what has no room in the packet core. */
  readonly setPorts: (ports: Iterable<MeshPort>) => readonly LeftOut[];
  readonly isIngress: boolean;
  readonly file: { read(): readonly OpenMeshPort[]; write(ports: readonly OpenMeshPort[]): void };
}

/** Time after a start in which the records of other hosts come. */
const RECORDS_MS = 10_000;

export class Mesh {
  readonly #options: MeshOptions;
  readonly #keptUntilMs = monotonicMs() + RECORDS_MS;
  /** Of the run before. */
  #kept: readonly OpenMeshPort[];
  #networks: readonly MeshNetwork[] = [];
  #ports: ReadonlyMap<string, MeshPort> = new Map();
  #open = new Map<string, OpenMeshPort>();
  #limits: readonly Finding[] = [];

  constructor(options: MeshOptions) {
    this.#options = options;
    this.#kept = options.isIngress ? options.file.read() : [];
  }

  /** With what is on them. */
  get networks(): readonly MeshNetwork[] {
    return this.#networks;
  }

  get ports(): ReadonlyMap<string, MeshPort> {
    return this.#ports;
  }

  /** The ports that exceed a limit of this host. */
  get limits(): readonly Finding[] {
    return this.#limits;
  }

  /** Ports of the run before are still open for want of records. */
  get isRestoring(): boolean {
    return this.#kept.length > 0;
  }

  /** Whether all hosts open this port of a container on the network. */
  isMeshPort(network: string, port: Pick<PublishedPort, 'protocol' | 'hostIp'>): boolean {
    return canBeMeshPort(port) && this.#networks.some(({ ids }) => ids.has(network));
  }

  /** Call when anything may have changed. Returns the ports that opened or closed on this host. */
  follow(): readonly PublishedPort[] {
    const { networks, setPorts, isIngress, file } = this.#options;
    this.#networks = networks();
    const omitted = new Set<string>();
    this.#ports = meshPorts(this.#networks, omitted);
    if (!isIngress) return [];
    this.#limits = meshLimits([...omitted], setPorts(this.#ports.values()));
    const before = this.#open;
    if (monotonicMs() >= this.#keptUntilMs) this.#kept = [];
    this.#open = new Map(
      [...this.#kept, ...Array.from(this.#ports.values(), openMeshPort)].map((target) => [
        portKey(target.protocol, target.hostPort),
        target,
      ]),
    );
    file.write([...this.#open.values()]);
    const opened = [...this.#open].filter(([key]) => !before.has(key));
    const closed = [...before].filter(([key]) => !this.#open.has(key));
    return [...opened, ...closed].map(([, { protocol, hostPort }]) => ({ protocol, hostPort, port: 0 }));
  }

  targets(): DnatTarget[] {
    return meshTargets(this.#open.values());
  }

  /**
   * The port of all hosts that a container of the network gets: one that the network has, or one that `isFree`. Throws OverlaydError.
   */
  async choose(
    network: string,
    mapping: PortMapping,
    isFree: (target: DnatTarget) => Promise<boolean>,
  ): Promise<PublishedPort> {
    const { protocol, port, hostPort: first, hostPortEnd: last } = mapping;
    const families = this.#networks.find(({ ids }) => ids.has(network))?.families ?? [];
    const candidates =
      first === 0
        ? Array.from({ length: RANDOM_PORT_ATTEMPTS }, () => randomInt(...DYNAMIC_PORTS))
        : Array.from({ length: last - first + 1 }, (_, i) => first + i);
    for (const hostPort of candidates) {
      const owner = this.#ports.get(portKey(protocol, hostPort))?.network;
      if (owner?.ids.has(network) === true && first !== 0) return { protocol, port, hostPort };
      if (owner !== undefined) continue;
      const [target] = meshTargets([
        { protocol: protocol === 'udp' ? 'udp' : 'tcp', hostPort, families: [...families] },
      ]);
      if (!this.#options.isIngress || (await isFree(target!))) return { protocol, port, hostPort };
    }
    throw portTaken(mapping);
  }
}
