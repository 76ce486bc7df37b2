/**
 * Implements `overlayd services publish` and `unpublish`, which open and close mesh ports without restarting
 * containers.
 */
import { PROTOCOL_NUMBERS } from '../../platform/base/ip-protocols.ts';
import { OverlaydError } from '../../platform/base/errors.ts';
import type { ServicePortRecord } from '../../../proto/networks/service-ports.ts';
import type { OwnRole } from '../networks/own-role.ts';
import type { KeptServicePorts } from './service-ports.ts';
import { MESH_PORTS_MAX, keyOfPort, portKey } from './mesh-ports.ts';
import type { MeshNetwork, MeshPort, ServicePort } from './mesh-ports.ts';
import type { Publisher } from './publisher.ts';
import { portTaken } from './reserve.ts';

export interface ServicePublisherOptions {
  readonly networks: () => readonly MeshNetwork[];
  readonly role: Pick<OwnRole, 'isWorker' | 'checkAdministrator'>;
  readonly ports: () => ReadonlyMap<string, MeshPort>;
  /** Networks without `--opt mesh` that have containers of this name. */
  readonly othersWith: (name: string) => readonly string[];
  readonly kept: Pick<KeptServicePorts, 'change' | 'list'>;
  readonly publisher: Pick<Publisher, 'openMeshPorts' | 'sync'>;
}

/** A service as the user names it. The network is needed only if several networks have the name. */
export interface ServiceName {
  readonly name: string;
  readonly network?: string | undefined;
}

type Port = Omit<ServicePort, 'name'>;

export class ServicePublisher {
  readonly #options: ServicePublisherOptions;

  constructor(options: ServicePublisherOptions) {
    this.#options = options;
  }

  /** Opens all ports or none, and resolves to the keys of those that have changed. Throws OverlaydError. */
  async publish(service: ServiceName, given: readonly Port[]): Promise<Set<string>> {
    const ports = distinct(given);
    const name = service.name.toLowerCase();
    if (this.#options.role.isWorker) {
      this.#checkRepeat({ ...service, name }, ports);
      return new Set();
    }
    // The mesh networks follow a container's start only after a moment.
    await this.#options.publisher.sync();
    const network = this.#networkOf({ ...service, name });
    const [id = ''] = network.ids;
    const changed = new Set<string>();
    await this.#options.publisher.openMeshPorts(id, ports, () => {
      for (const port of ports) this.#refuseIfTaken(network, name, port);
      if (new Set([...this.#options.ports().keys(), ...ports.map(keyOfPort)]).size > MESH_PORTS_MAX)
        throw new OverlaydError('OVL_PORTS_MAX', `a cluster has at most ${MESH_PORTS_MAX} mesh ports`, {
          hint: 'Publish fewer ports. "overlayd services" lists the mesh ports.',
        });
      const own = this.#options.kept
        .list()
        .filter((each) => each.name === name && network.ids.has(each.network));
      for (const port of ports)
        if (!own.some((record) => isMapping(record, port))) changed.add(keyOfPort(port));
      const records = ports.map(({ protocol, hostPort, port }) => ({
        network: id,
        protocol: PROTOCOL_NUMBERS[protocol],
        hostPort,
        port,
        name,
        isClosed: false,
      }));
      // Networks that have merged keep their records, each under its own ID.
      const replaced = own.filter(
        (each) => each.network !== id && ports.some((port) => isOnPort(each, port)),
      );
      // An unchanged port is written too, so that it wins against an earlier change which has not arrived
      // yet.
      this.#options.kept.change([...records, ...replaced.map((each) => ({ ...each, isClosed: true }))]);
    });
    return changed;
  }

  /** Throws OverlaydError. If one of the ports is not published, none is closed. */
  async unpublish(
    { name: given, network }: ServiceName,
    ports: readonly Omit<Port, 'port'>[],
  ): Promise<void> {
    const name = given.toLowerCase();
    const { networks, kept, publisher, role } = this.#options;
    if (kept.list().some((each) => each.name === name && each.hostPort === ports[0]?.hostPort))
      role.checkAdministrator('close mesh ports');
    await publisher.sync();
    const known = networks().filter((each) => network === undefined || isNamed(each, network));
    const published = kept.list();
    const closed = ports.flatMap((port) => {
      const found = published.filter(
        (each) =>
          each.name === name && isOnPort(each, port) && known.some(({ ids }) => ids.has(each.network)),
      );
      if (found.length === 0) throw notPublished(name, portKey(port.protocol, port.hostPort));
      return found.map((each) => ({ ...each, isClosed: true }));
    });
    kept.change(closed);
    await publisher.sync();
  }

  /** Throws OverlaydError unless the ports are published already. */
  #checkRepeat(service: ServiceName, ports: readonly Port[]): void {
    const { networks, kept, role } = this.#options;
    const named = networks().filter((each) => isNamed(each, service.network ?? ''));
    const published = kept
      .list()
      .filter(({ name }) => name === service.name)
      .filter(({ network }) => service.network === undefined || named.some(({ ids }) => ids.has(network)));
    if (ports.every((port) => published.some((record) => isMapping(record, port)))) return;
    role.checkAdministrator('open mesh ports');
  }

  #networkOf({ name, network }: ServiceName): MeshNetwork {
    const has = ({ endpoints }: MeshNetwork): boolean => endpoints.some(({ names }) => names.includes(name));
    const all = this.#options.networks().filter(has);
    const found = network === undefined ? all : all.filter((each) => isNamed(each, network));
    if (found.length === 1) return found[0]!;
    if (found.length > 1) {
      const names = found.map((each) => `"${each.name}"`).join(' and ');
      throw new OverlaydError('OVL_SERVICE_AMBIGUOUS', `the name "${name}" exists on the networks ${names}`, {
        hint: 'Choose one with --network.',
        exitCode: 2,
      });
    }
    const [other] = this.#options
      .othersWith(name)
      .filter((each) => network === undefined || each === network);
    if (other !== undefined) {
      throw new OverlaydError('OVL_MESH', `"${name}" is on network "${other}", which is not a mesh network`, {
        hint: `Run "overlayd networks update ${other} --opt mesh" first. That also opens on every host each port that a container of this network publishes with -p, unless it names an address.`,
      });
    }
    throw new OverlaydError(
      'OVL_SERVICE_NOT_FOUND',
      `no running container has the name "${name}" on a mesh network`,
      {
        hint: '"overlayd services" lists the names and their networks.',
        exitCode: 5,
      },
    );
  }

  /** Throws if the port is already forwarded to other containers of the same network. */
  #refuseIfTaken(network: MeshNetwork, name: string, { protocol, hostPort }: Port): void {
    const there = this.#options.ports().get(portKey(protocol, hostPort));
    if (there?.network.name !== network.name) return;
    const own = there.network.endpoints.filter(({ names }) => names.includes(name)).flatMap(({ ips }) => ips);
    const isOther = [...there.backends.values()].some(({ ip }) => !own.includes(ip));
    const isNamedOther = there.network.services.some(
      (port) => port.name !== name && port.protocol === protocol && port.hostPort === hostPort,
    );
    if (isOther || isNamedOther) throw portTaken({ hostPort });
  }
}

/** Throws OverlaydError if one host port has two container ports. */
function distinct(ports: readonly Port[]): Port[] {
  const byKey = new Map(ports.map((port) => [keyOfPort(port), port]));
  const twice = ports.find((port) => byKey.get(keyOfPort(port))?.port !== port.port);
  if (twice === undefined) return [...byKey.values()];
  throw new OverlaydError('OVL_USAGE', `port ${keyOfPort(twice)} is mapped to two container ports`, {
    hint: 'Give each host port once.',
    exitCode: 2,
  });
}

function isOnPort(record: ServicePortRecord, { protocol, hostPort }: Omit<Port, 'port'>): boolean {
  return record.protocol === PROTOCOL_NUMBERS[protocol] && record.hostPort === hostPort;
}

function isMapping(record: ServicePortRecord, port: Port): boolean {
  return isOnPort(record, port) && record.port === port.port;
}

function isNamed({ name, ids }: MeshNetwork, nameOrId: string): boolean {
  return name === nameOrId || ids.has(nameOrId);
}

function notPublished(name: string, port: string): OverlaydError {
  return new OverlaydError(
    'OVL_SERVICE_PORT',
    `port ${port} of "${name}" was not opened by "overlayd services publish"`,
    {
      hint: 'Ports of "docker run -p" close with their containers. "overlayd services" lists all published ports.',
      exitCode: 5,
    },
  );
}
