/**
 * Implements `overlayd services publish` and `unpublish`, which open and close mesh ports without restarting
 * containers.
 */
import { PROTOCOL_NUMBERS } from '../../platform/base/ip-protocols.ts';
import { OverlaydError } from '../../platform/base/errors.ts';
import type { ServicePortRecord } from '../../../proto/networks/service-ports.ts';
import { SERVICE_NAME_MAX_BYTES } from '../../../proto/state/values/service-port.ts';
import { networkNotFound } from '../networks/not-found.ts';
import type { OwnRole } from '../networks/own-role.ts';
import type { KeptServicePorts } from './service-ports.ts';
import { MESH_PORTS_MAX, keyOfPort, portKey } from './mesh-ports.ts';
import type { MeshNetwork, MeshPort, PortNetwork, ServicePort } from './mesh-ports.ts';
import type { Publisher } from './publisher.ts';
import { portTaken } from './reserve.ts';

export interface ServicePublisherOptions {
  readonly networks: () => readonly MeshNetwork[];
  /** All networks of the cluster. */
  readonly defined: () => readonly PortNetwork[];
  readonly role: Pick<OwnRole, 'isWorker' | 'checkAdministrator'>;
  readonly ports: () => ReadonlyMap<string, MeshPort>;
  /** The names of the networks that have containers of this name on any host. */
  readonly locate: (name: string) => Promise<readonly string[]>;
  readonly kept: Pick<KeptServicePorts, 'change' | 'list'>;
  readonly publisher: Pick<Publisher, 'openMeshPorts' | 'sync'>;
}

/** A service as the user names it. The network is needed unless exactly one network has the name. */
export interface ServiceName {
  readonly name: string;
  readonly network?: string | undefined;
}

type Port = Omit<ServicePort, 'name'>;

/** The names of Docker's and Podman's containers, and those of Compose's services, in lower case. */
const CONTAINER_NAME = /^[a-z0-9_][a-z0-9_.-]*$/;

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
    const network = await this.#networkOf({ ...service, name });
    const [id = ''] = network.ids;

    let changed = new Set<string>();
    await this.#options.publisher.openMeshPorts(id, ports, () => {
      changed = this.#store(network, name, ports);
    });
    return changed;
  }

  /** Throws OverlaydError. If one of the ports is not published, none is closed. */
  async unpublish(
    { name: given, network }: ServiceName,
    ports: readonly Omit<Port, 'port'>[],
  ): Promise<void> {
    const name = given.toLowerCase();
    const { defined, kept, publisher, role } = this.#options;
    if (kept.list().some((each) => each.name === name && each.hostPort === ports[0]?.hostPort))
      role.checkAdministrator('close mesh ports');

    const named = defined().find((each) => isNamed(each, network));
    const published = kept.list().filter((each) => network === undefined || named?.ids.has(each.network));
    const closed = ports.flatMap((port) => {
      const found = published.filter((each) => each.name === name && isOnPort(each, port));
      if (found.length === 0) throw notPublished(name, portKey(port.protocol, port.hostPort));
      return found.map((each) => ({ ...each, isClosed: true }));
    });

    kept.change(closed);
    await publisher.sync();
  }

  /**
   * Returns the keys of the changed ports. The role and the network are read again, because the command has
   * waited since it chose the network. Throws OverlaydError.
   */
  #store(chosen: PortNetwork, name: string, ports: readonly Port[]): Set<string> {
    const { defined, kept, role } = this.#options;
    role.checkAdministrator('open mesh ports');

    const all = defined();
    const network = all.find(({ ids }) => [...chosen.ids].some((each) => ids.has(each)));
    if (network === undefined) throw networkRemoved(chosen.name);
    const [id = ''] = network.ids;

    for (const port of ports) this.#refuseIfTaken(all, id, name, port);
    const keysAfter = new Set([...this.#options.ports().keys(), ...ports.map(keyOfPort)]);
    if (keysAfter.size > MESH_PORTS_MAX)
      throw new OverlaydError('OVL_PORTS_MAX', `a cluster has at most ${MESH_PORTS_MAX} mesh ports`, {
        hint: 'Publish fewer ports. "overlayd services" lists the mesh ports.',
      });

    const changed = ports.filter((port) => !isPublished(network, name, port));
    const records = ports.map(({ protocol, hostPort, port }) => ({
      network: id,
      protocol: PROTOCOL_NUMBERS[protocol],
      hostPort,
      port,
      name,
      isClosed: false,
      isStandalone: true as const,
    }));

    // Networks that have merged keep their records, each under its own ID.
    const own = kept.list().filter((each) => each.name === name && network.ids.has(each.network));
    const replaced = own.filter((each) => each.network !== id && ports.some((port) => isOnPort(each, port)));

    // An unchanged port is written too, so that it wins against an earlier change which has not arrived yet.
    kept.change([...records, ...replaced.map((each) => ({ ...each, isClosed: true }))]);
    return new Set(changed.map(keyOfPort));
  }

  /** Throws OverlaydError unless the ports are published already. */
  #checkRepeat(service: ServiceName, ports: readonly Port[]): void {
    const { defined, role } = this.#options;
    const named = defined().filter((each) => isNamed(each, service.network));
    if (ports.every((port) => named.some((each) => isPublished(each, service.name, port)))) return;
    role.checkAdministrator('open mesh ports');
  }

  /**
   * Prefers a network that has `--opt mesh` or already publishes the name, so a command keeps its meaning
   * when the name appears on a further network.
   */
  async #networkOf({ name, network }: ServiceName): Promise<PortNetwork> {
    const { networks, defined, locate } = this.#options;
    const isPreferred = (each: PortNetwork): boolean =>
      isNamed(each, network) && (each.hasOption || each.services.some((port) => port.name === name));
    const has = ({ endpoints }: MeshNetwork): boolean => endpoints.some(({ names }) => names.includes(name));
    const tracked = networks().filter((each) => isPreferred(each) && has(each));
    const located = tracked.length > 0 ? tracked.map((each) => each.name) : await locate(name);

    const named = defined().filter((each) => isNamed(each, network));
    const withContainers = named.filter((each) => located.includes(each.name));
    const isBeforeDeployment = network !== undefined && withContainers.length === 0;
    if (isBeforeDeployment && named.length === 0) throw unknownNetwork(network, defined());
    if (isBeforeDeployment) checkName(name);

    const all = isBeforeDeployment ? named : withContainers;
    const usable = all.filter(({ obstacle }) => obstacle === undefined);
    const found = usable.some(isPreferred) ? usable.filter(isPreferred) : usable;
    if (found.length === 1) return found[0]!;

    if (found.length > 1) {
      const names = found.map((each) => `"${each.name}"`).join(' and ');
      throw new OverlaydError('OVL_SERVICE_AMBIGUOUS', `the name "${name}" exists on the networks ${names}`, {
        hint: 'Choose one with --network.',
        exitCode: 2,
      });
    }
    if (all[0] !== undefined) {
      const message = `a mesh port needs the hosts as the gateway, but network "${all[0].name}" ${all[0].obstacle}`;
      throw new OverlaydError('OVL_MESH', message, {
        hint: isBeforeDeployment
          ? `Publish the port on another network, and connect "${name}" to that one as well.`
          : `Connect "${name}" to another network as well, and repeat this command.`,
      });
    }
    throw new OverlaydError('OVL_SERVICE_NOT_FOUND', `no running container has the name "${name}"`, {
      hint: 'To publish the port before the containers start, name their network with --network. "overlayd services" lists the names and their networks.',
      exitCode: 5,
    });
  }

  /**
   * Throws if the port is already forwarded to other containers. A host that is no ingress host may lack
   * their records, and then knows only the ports of services.
   */
  #refuseIfTaken(all: readonly PortNetwork[], id: string, name: string, port: Port): void {
    const holders = all.flatMap(({ ids, services }) =>
      services.flatMap((each) => (isSamePort(each, port) ? ids.has(id) && each.name === name : [])),
    );
    if (holders.length > 0 && !holders.includes(true)) throw portTaken(port);

    const there = this.#options.ports().get(keyOfPort(port));
    if (there?.network.ids.has(id) !== true) return;
    const own = there.network.endpoints.filter(({ names }) => names.includes(name)).flatMap(({ ips }) => ips);
    if ([...there.backends.values()].some(({ ip }) => !own.includes(ip))) throw portTaken(port);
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

/** Throws OverlaydError unless a container can have the name, and the port's record can hold it. */
function checkName(name: string): void {
  if (CONTAINER_NAME.test(name) && name.length <= SERVICE_NAME_MAX_BYTES) return;
  throw new OverlaydError(
    'OVL_SERVICE_NOT_FOUND',
    `no running container has the name ${JSON.stringify(name)}, and it is not a valid name for a future one`,
    {
      hint: `Use up to ${SERVICE_NAME_MAX_BYTES} letters, digits, dots, dashes and underscores, and do not begin with a dot or a dash.`,
      exitCode: 5,
    },
  );
}

function isOnPort(record: ServicePortRecord, { protocol, hostPort }: Omit<Port, 'port'>): boolean {
  return record.protocol === PROTOCOL_NUMBERS[protocol] && record.hostPort === hostPort;
}

function isSamePort(a: Port, b: Port): boolean {
  return a.protocol === b.protocol && a.hostPort === b.hostPort;
}

function isPublished({ services }: PortNetwork, name: string, port: Port): boolean {
  return services.some((each) => each.name === name && isSamePort(each, port) && each.port === port.port);
}

/** True for every network if the user has named none. */
function isNamed({ name, ids }: PortNetwork, nameOrId: string | undefined): boolean {
  return nameOrId === undefined || name === nameOrId || ids.has(nameOrId);
}

function unknownNetwork(network: string, known: readonly PortNetwork[]): OverlaydError {
  const names = known.map(({ name }) => name);
  const { message, hint = '', exitCode } = networkNotFound(network, names);
  return new OverlaydError('OVL_SERVICE_NOT_FOUND', message, { hint, exitCode });
}

function networkRemoved(network: string): OverlaydError {
  return new OverlaydError(
    'OVL_SERVICE_NOT_FOUND',
    `network "${network}" was removed while this command ran`,
    {
      hint: '"overlayd services" lists the names and their networks.',
      exitCode: 5,
    },
  );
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
