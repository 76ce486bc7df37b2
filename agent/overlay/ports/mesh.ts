/**
 * Holds the current table of mesh ports, writes it to the packet core, and chooses the host port for a new
 * mesh port.
 */
import { randomInt } from 'node:crypto';
import { monotonicMs } from '../../platform/base/clock.ts';
import type { Finding } from '../../platform/base/findings/finding.ts';
import { rangeContains } from '../../platform/config/port-ranges.ts';
import type { HostPort, PortRange } from '../../platform/config/port-ranges.ts';
import type { PortMapping, PublishedPort } from '../endpoints/endpoint.ts';
import type { ShownPorts } from '../gateway/mesh-table.ts';
import type { LeftOut } from '../services/service-rows.ts';
import { meshLimits } from './limits.ts';
import { canBeMeshPort, familiesOf, keyOfPort, meshPorts, portKey } from './mesh-ports.ts';
import type { MeshNetwork, MeshPort } from './mesh-ports.ts';
import { openMeshPort, meshTargets, shownPorts } from './mesh-targets.ts';
import type { OpenMeshPort, DnatTarget } from './mesh-targets.ts';
import type { OccupiedPorts } from './occupied-ports.ts';
import { heldAsMeshPort } from './port-holder.ts';
import { DYNAMIC_PORTS, RANDOM_PORT_ATTEMPTS, portTaken } from './reserve.ts';
import type { ReserveOptions } from './reserve.ts';

export interface MeshOptions {
  /** Returns the networks with `--opt mesh` or a published service, oldest first. */
  readonly networks: () => readonly MeshNetwork[];
  /**
   * Writes the ports and their backends to the packet core. Returns the ports that did not fit completely.
   */
  readonly setPorts: (ports: Iterable<MeshPort>) => readonly LeftOut[];
  readonly isIngress: boolean;
  readonly isWorker?: () => boolean;
  /** Returns the option `ingress-ports`. Undefined means all ports. */
  readonly ingressPorts: () => readonly PortRange[] | undefined;
  readonly occupied: Pick<OccupiedPorts, 'admit'>;
  readonly file: { read(): readonly OpenMeshPort[]; write(ports: readonly OpenMeshPort[]): void };
}

/** After a start, the saved mesh ports stay open this long, while the records of other hosts arrive. */
const RESTORE_MS = 10_000;

export class Mesh {
  readonly #options: MeshOptions;
  readonly #restoredUntilMs = monotonicMs() + RESTORE_MS;
  /** The mesh ports that the previous run had open. */
  #restored: readonly OpenMeshPort[];
  #networks: readonly MeshNetwork[] = [];
  #ports: ReadonlyMap<string, MeshPort> = new Map();
  #omitted = new Set<string>();
  #open = new Map<string, OpenMeshPort>();
  #limits: readonly Finding[] = [];

  constructor(options: MeshOptions) {
    this.#options = options;
    this.#restored = options.isIngress ? options.file.read() : [];
  }

  /** These networks with their endpoints, as of the last `readNetworks`. */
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

  /** Whether saved ports are still being kept open without records. */
  get isRestoring(): boolean {
    return this.#restored.length > 0;
  }

  /** Whether the network with this ID has `--opt mesh`. */
  hasOption(network: string): boolean {
    return this.#networks.some(({ ids, hasOption }) => hasOption && ids.has(network));
  }

  /**
   * Whether this published port of a container on the network is a mesh port. On a worker it is a local port,
   * unless the network has that mesh port anyway and this host opens it.
   */
  isMeshPort(network: string, port: Pick<PublishedPort, 'protocol' | 'hostIp' | 'hostPort'>): boolean {
    if (!canBeMeshPort(port) || !this.hasOption(network)) return false;
    if (this.#options.isWorker?.() !== true) return true;
    const shared = this.#ports.get(keyOfPort(port));
    return shared?.network.ids.has(network) === true && this.whyLeftOut(shared) === undefined;
  }

  /** The reason why the configuration of this host leaves a mesh port out. Undefined if it does not. */
  whyLeftOut(port: HostPort): 'ingress-off' | 'excluded' | undefined {
    const { isIngress, ingressPorts } = this.#options;
    if (!isIngress) return 'ingress-off';
    return ingressPorts()?.some((range) => rangeContains(range, port)) === false ? 'excluded' : undefined;
  }

  /** Stops keeping these ports open without records. Takes effect with the next `update`. */
  forgetRestored(ports: readonly Pick<PublishedPort, 'protocol' | 'hostPort'>[]): void {
    const keys = new Set(ports.map(keyOfPort));
    this.#restored = this.#restored.filter((port) => !keys.has(keyOfPort(port)));
  }

  /** Recomputes the table from the networks and their endpoints. Call it before `update`. */
  readNetworks(): void {
    this.#networks = this.#options.networks();
    this.#omitted = new Set();
    this.#ports = meshPorts(this.#networks, this.#omitted, this.#options.isWorker?.());
  }

  /** Recomputes the ports that this host opens. */
  update(): void {
    const { setPorts, isIngress, occupied, file } = this.#options;
    if (!isIngress) return;
    if (monotonicMs() >= this.#restoredUntilMs) this.#restored = [];
    const all = [...this.#restored, ...Array.from(this.#ports.values(), openMeshPort)];
    const wanted = all.filter((port) => this.whyLeftOut(port) === undefined);
    this.#open = new Map(occupied.admit(wanted).map((port) => [keyOfPort(port), port]));
    const open = [...this.#ports.values()].filter((port) => this.#open.has(keyOfPort(port)));
    this.#limits = meshLimits([...this.#omitted], setPorts(open));
    file.write([...this.#open.values()]);
  }

  targets(): DnatTarget[] {
    return meshTargets(this.#open.values());
  }

  /** The open ports as the host's firewall sees them. */
  shown(family: 4 | 6): ShownPorts {
    return shownPorts(family, this.#open.values());
  }

  /**
   * Chooses the mesh port for a mapping: a port in its range that the network already has, or one that no
   * other network has and that `isFree` on this host, unless this host leaves it out. Throws
   * OverlaydError.
   */
  async choose(
    network: string,
    mapping: PortMapping,
    isFree: (target: DnatTarget, port: HostPort) => Promise<boolean>,
    localHolderOf?: ReserveOptions['holderOf'],
  ): Promise<PublishedPort> {
    const { protocol, port, hostPort: first, hostPortEnd: last } = mapping;
    const own = this.#networks.find(({ ids }) => ids.has(network));
    const families = own === undefined ? [] : familiesOf(own);
    const candidates =
      first === 0
        ? Array.from({ length: RANDOM_PORT_ATTEMPTS }, () => randomInt(...DYNAMIC_PORTS))
        : Array.from({ length: last - first + 1 }, (_, i) => first + i);
    for (const hostPort of candidates) {
      const owner = this.#ports.get(portKey(protocol, hostPort))?.network;
      if (owner?.ids.has(network) === true && first !== 0) return { protocol, port, hostPort };
      if (owner !== undefined) continue;
      // A port without an owner is open only because the previous run had it, so this host's own listener
      // would fail `isFree`.
      if (first === last && first !== 0 && this.#open.has(portKey(protocol, hostPort)))
        return { protocol, port, hostPort };
      const candidate: HostPort = { protocol: protocol === 'udp' ? 'udp' : 'tcp', hostPort };
      const [target] = meshTargets([{ ...candidate, families }]);
      if (this.whyLeftOut(candidate) !== undefined || (await isFree(target!, candidate)))
        return { protocol, port, hostPort };
    }

    if (first !== last) throw portTaken(mapping);
    const held = this.#ports.get(portKey(protocol, first));
    throw portTaken(mapping, held === undefined ? localHolderOf?.(mapping) : heldAsMeshPort(held));
  }
}
