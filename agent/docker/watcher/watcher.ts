/**
 * Follows which containers are on overlayd networks, with MAC, addresses and name, and updates the endpoint records.
 *
 * An event only causes its network to be read again, and each connection causes all to be read. While Docker is down
 * nothing is withdrawn, because containers may continue without it (live-restore). A read that fails is repeated.
 */
import { getOrInsert } from '../../../proto/maps.ts';
import { ENDPOINT_NAME_MAX_BYTES } from '../../../proto/state/values/endpoint.ts';
import { canonicalMac } from '../../config/address.ts';
import type { MacInfo } from '../../networks/interface.ts';
import { limited } from '../../base/finding.ts';
import type { Finding } from '../../base/finding.ts';
import { limitFinding } from '../../base/limits.ts';
import type { Log } from '../../base/log.ts';
import type { DockerApi } from '../client/api.ts';
import type { EventListener } from '../client/events.ts';
import type { Attachment, DockerEvent, DockerNetwork } from '../client/schemas.ts';
import type { NamedContainer } from '../../names/feature.ts';
import { ContainerDetails } from './container-details.ts';
import type { SeenNetwork } from './container-details.ts';
import type { ContainerFile, StoredContainers } from './container-file.ts';
import { omittedAliases } from './omitted-aliases.ts';

/** A container causes several events; its network is read once for all of them. */
const SETTLE_MS = 25;
/** Many networks may change in a row. */
const REFRESH_MS = 500;
const RETRY_MS = 1_000;
/** Container events after which the container lists of its networks have changed. */
const CONTAINER_ACTIONS = new Set(['start', 'rename', 'die', 'destroy']);
const NETWORK_ACTIONS = new Set(['connect', 'disconnect', 'create', 'destroy', 'remove', 'update']);

export interface WatcherDeps {
  readonly api: Pick<DockerApi, 'network' | 'networks' | 'container' | 'imageLabels'>;
  /** Keeps the containers over a restart. The caller has announced the restored ones. */
  readonly file?: Pick<ContainerFile, 'restored' | 'write'> | undefined;
  /** Name of the network that a TAP belongs to, if containers can be attached to it. */
  tapNetwork(interfaceName: string): string | undefined;
  /** The overlayd network behind a network of overlayd's Docker driver. */
  driverNetwork(dockerId: string): string | undefined;
  describeMac(network: string, mac: string, info: MacInfo | undefined): void;
  /** Published ports of an endpoint of the driver. */
  portsOf(endpoint: string): NonNullable<MacInfo['ports']>;
  /** All running containers on an overlayd network, by Docker network. */
  onContainers?(network: string, containers: readonly Attachment[]): void;
  /** All containers on overlayd networks, with their details. */
  onDetails?(containers: readonly NamedContainer[]): void;
  /** All of Docker's networks were read: after a connection, or when a network was created or removed. */
  onNetworks?(networks: readonly DockerNetwork[]): Promise<void>;
  readonly log: Log;
}

/** What was announced for a MAC. It must be announced again if the endpoint changes. */
interface Said {
  readonly network: string;
  readonly container: string;
  readonly info: MacInfo;
  /** The endpoint and `info` as text, for comparison. Empty if an earlier run announced the MAC. */
  readonly text: string;
}

interface Watched {
  readonly overlay: string;
  readonly containers: DockerNetwork['Containers'];
  readonly macs: Map<string, Said>;
}

export class DockerWatcher implements EventListener {
  readonly #deps: WatcherDeps;
  readonly #details: ContainerDetails;
  /** By Docker's network ID. */
  readonly #watched = new Map<string, Watched>();
  readonly #dirty = new Set<string>();
  #relist = false;
  /** Networks whose last read failed. */
  readonly #failed = new Set<string>();
  #timer: NodeJS.Timeout | undefined;
  #retry: NodeJS.Timeout | undefined;
  #storing: NodeJS.Immediate | undefined;
  /** Sequential, because an older answer must not overwrite a newer one. */
  #reading: Promise<void> = Promise.resolve();
  #closed = false;
  #isConnected = false;

  constructor(deps: WatcherDeps) {
    this.#deps = deps;
    this.#details = new ContainerDetails({
      api: deps.api,
      onContainers: (containers) => deps.onDetails?.(containers),
      onDetails: (networks) => {
        for (const id of networks) this.#dirty.add(id);
        this.#arm();
      },
      log: deps.log,
    });
    if (deps.file !== undefined) this.#restore(deps.file.restored);
  }

  /** Labels of containers that are ignored. */
  findings(): Finding[] {
    return limited(this.#details.findings());
  }

  /** Aliases and container names that exceed a limit. Docker allows only ASCII in container names. */
  limits(): Finding[] {
    const all = [...this.#watched.values()].flatMap(({ macs }) => [...macs.values()]);
    const names = all.map(({ info }) => info.name ?? '');
    const cutNames = Array.from(
      new Set(names.filter(({ length }) => length > ENDPOINT_NAME_MAX_BYTES)),
      (name) =>
        limitFinding(
          `listings show only the first ${ENDPOINT_NAME_MAX_BYTES} characters of the name of container "${name}"`,
          'Give the container a shorter name.',
          'info',
        ),
    );
    return [...all.flatMap(({ network, info }) => omittedAliases(network, info)), ...cutNames];
  }

  get isConnected(): boolean {
    return this.#isConnected;
  }

  async connected(): Promise<void> {
    await this.#inTurn(() => this.#readAll());
    this.#isConnected = true;
    if (this.#failed.size > 0) this.#retryLater();
  }

  disconnected(): void {
    this.#isConnected = false;
    this.#details.disconnected();
  }

  event(event: DockerEvent): void {
    if (event.Type === 'network') this.#networkEvent(event);
    else if (event.Type === 'container') this.#containerEvent(event);
  }

  #networkEvent({ Action, Actor: { ID, Attributes } }: DockerEvent): void {
    if (!NETWORK_ACTIONS.has(Action)) return;
    if (Action === 'connect' || Action === 'disconnect') {
      this.#dirty.add(ID);
      this.#details.renew(Attributes['container'] ?? '');
    } else this.#relist = true;
    this.#arm();
  }

  #containerEvent(event: DockerEvent): void {
    const {
      Action,
      Actor: { ID },
    } = event;
    const on = [...this.#watched].filter(([, { containers }]) => containers[ID] !== undefined);
    // Without a question to Docker: others are to know it before the container ends.
    if (this.#details.handleEvent(event))
      for (const [id, { overlay, containers }] of on) this.#describe(id, overlay, containers);
    if (!CONTAINER_ACTIONS.has(Action)) return;
    for (const [id] of on) this.#dirty.add(id);
    if (Action === 'start') {
      // While a container starts, Docker shows its endpoint without it.
      for (const [id, { containers }] of this.#watched)
        if (Object.keys(containers).some((each) => each.startsWith('ep-'))) this.#dirty.add(id);
    }
    for (const id of this.#details.beside()) this.#dirty.add(id);
    this.#arm();
  }

  /** overlayd networks were created or removed, so their containers must be read again. */
  refresh(): void {
    this.#relist = true;
    if (this.#isConnected) this.#arm(REFRESH_MS);
  }

  close(): void {
    this.#closed = true;
    clearTimeout(this.#timer);
    clearTimeout(this.#retry);
    this.#details.close();
    if (this.#storing !== undefined) this.#store();
  }

  #restore({ containers, macs }: StoredContainers): void {
    for (const { dockerNetwork, mac, ...said } of macs) {
      const empty = (): Watched => ({ overlay: said.network, containers: {}, macs: new Map() });
      getOrInsert(this.#watched, dockerNetwork, empty).macs.set(mac, { ...said, text: '' });
    }
    this.#details.restore(containers);
  }

  /** The file is written in this iteration of the event loop, which is before gossip sends the change. */
  #storeSoon(): void {
    if (!this.#closed) this.#storing ??= setImmediate(() => this.#store());
  }

  #store(): void {
    clearImmediate(this.#storing);
    this.#storing = undefined;
    const macs = [...this.#watched].flatMap(([dockerNetwork, watched]) =>
      Array.from(watched.macs, ([mac, { container, network, info }]) => {
        return { container, dockerNetwork, network, mac, info };
      }),
    );
    this.#deps.file?.write({ containers: this.#details.stored(), macs });
  }

  #arm(waitMs = SETTLE_MS): void {
    if (this.#closed || this.#timer !== undefined) return;
    this.#timer = setTimeout(() => void this.#work(), waitMs);
  }

  async #work(): Promise<void> {
    this.#timer = undefined;
    try {
      await this.#inTurn(() => this.#readDirty());
    } catch (error) {
      this.#relist = true;
      this.#deps.log.debug({ err: error }, "Docker's networks could not be listed; retrying");
      this.#retryLater();
    }
  }

  /** Nothing is repeated while Docker is down, because the next connection reads everything. */
  #retryLater(): void {
    if (this.#closed) return;
    this.#retry ??= setTimeout(() => {
      this.#retry = undefined;
      for (const id of this.#failed) this.#dirty.add(id);
      if (this.#isConnected) this.#arm();
    }, RETRY_MS);
  }

  #inTurn(read: () => Promise<void>): Promise<void> {
    const done = this.#reading.then(read);
    this.#reading = done.catch(() => undefined);
    return done;
  }

  async #readDirty(): Promise<void> {
    if (this.#relist) await this.#readAll();
    for (const id of this.#dirty) {
      this.#dirty.delete(id);
      await this.#read(id);
    }
  }

  /** A network that cannot be read keeps its records, and does not hold up the others. */
  async #read(id: string): Promise<void> {
    try {
      const network = await this.#deps.api.network(id);
      if (!this.#isOurs(network, id)) this.#forget(id, network);
      this.#failed.delete(id);
    } catch (error) {
      this.#failed.add(id);
      this.#deps.log.debug({ err: error }, 'a Docker network could not be read; retrying');
      this.#retryLater();
    }
  }

  async #readAll(): Promise<void> {
    this.#relist = false;
    const networks = await this.#deps.api.networks();
    await this.#deps.onNetworks?.(networks);
    const ours = networks.filter((network) => this.#overlayOf(network) !== undefined);
    for (const { Id } of ours) await this.#read(Id);
    const ids = new Set(ours.map(({ Id }) => Id));
    for (const id of this.#watched.keys()) if (!ids.has(id)) this.#forget(id);
  }

  #overlayOf(network: DockerNetwork): string | undefined {
    if (network.Driver !== 'macvlan') return this.#deps.driverNetwork(network.Id);
    return this.#deps.tapNetwork(network.Options['parent'] ?? '');
  }

  /** Updates the records of a network's containers. Returns false if it is not an overlayd network (any more). */
  #isOurs(network: DockerNetwork | undefined, id: string): boolean {
    const overlay = network && this.#overlayOf(network);
    if (network === undefined || overlay === undefined) return false;
    this.#deps.onContainers?.(overlay, Object.values(network.Containers));
    this.#details.see(id, { overlay, ...factsOf(network) }, network.Containers);
    this.#describe(id, overlay, network.Containers);
    return true;
  }

  /** Says what is new of a network's containers. */
  #describe(id: string, overlay: string, containers: DockerNetwork['Containers']): void {
    const macs = new Map<string, Said>();
    const before = this.#watched.get(id)?.macs ?? new Map<string, Said>();
    for (const [container, attachment] of Object.entries(containers)) {
      const mac = canonicalMac(attachment.MacAddress);
      if (mac === undefined) continue;
      const info = infoOf(attachment, {
        aliases: this.#details.aliases(container, id),
        ports: this.#deps.portsOf(attachment.EndpointID),
        role: this.#details.role(container),
      });
      const said = { network: overlay, container, info, text: JSON.stringify([attachment.EndpointID, info]) };
      macs.set(mac, said);
      const last = before.get(mac);
      if (last?.network === said.network && last.text === said.text) continue;
      this.#deps.describeMac(overlay, mac, info);
    }
    for (const [mac, last] of before) {
      if (macs.get(mac)?.network !== last.network) this.#deps.describeMac(last.network, mac, undefined);
    }
    this.#watched.set(id, { overlay, containers, macs });
    this.#storeSoon();
  }

  #forget(id: string, network?: DockerNetwork): void {
    const isBeside = network !== undefined && this.#details.beside().has(id);
    this.#details.see(id, network ? factsOf(network) : { name: '' }, isBeside ? network.Containers : {});
    for (const [mac, last] of this.#watched.get(id)?.macs ?? []) {
      this.#deps.describeMac(last.network, mac, undefined);
    }
    this.#watched.delete(id);
    this.#storeSoon();
  }
}

function factsOf({ Name, Internal, Scope }: DockerNetwork): SeenNetwork {
  return { name: Name, isInternal: Internal, isSwarm: Scope === 'swarm' };
}

function infoOf(
  { Name: name, IPv4Address, IPv6Address }: Attachment,
  { aliases = [], ports = [], role }: { readonly [K in 'aliases' | 'ports' | 'role']: MacInfo[K] },
): MacInfo {
  const ips = [IPv4Address, IPv6Address].flatMap((address) => address.split('/')[0] || []);
  if (name === '') return { ips };
  return {
    ips,
    name,
    ...(aliases.length > 0 && { aliases }),
    ...(ports.length > 0 && { ports }),
    ...(role && { role }),
  };
}
