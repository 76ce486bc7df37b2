/**
 * Opens and closes published ports, as Docker says.
 *
 * What is published stands in the driver's store, with the endpoint. Firewall rules (rules.ts) and listeners (reservations.ts) follow
 * from it, so they come back after whatever took them away, and go with the endpoint.
 */
import { existsSync } from 'node:fs';
import { OverlaydError } from '../base/errors.ts';
import type { Log } from '../base/log.ts';
import type { PortPublisher } from '../docker/driver/deps.ts';
import type { DriverStore, EndpointRecord, PublishedPort } from '../docker/driver/driver-store.ts';
import type { PortMapping } from '../docker/driver/messages.ts';
import { hasFamily, inFamily, ipv4SourceIn, publishedFamily, withChosenPorts } from './gateway-families.ts';
import type { GatewayFacts } from './gateway-families.ts';
import type { Mesh } from './mesh.ts';
import type { DnatTarget } from './mesh-targets.ts';
import type { ProxySlots } from './proxy.ts';
import { ProxyThread } from './proxy-thread.ts';
import { Reservations } from './reservations.ts';
import { wantedText } from './wanted-text.ts';

/** Of this host: each has listeners and firewall rules. */
const PORTS_MAX = 4_096;

export interface PublisherOptions {
  readonly store: Pick<DriverStore, 'endpoints' | 'putEndpoint' | 'isInherited'>;
  readonly gateway: {
    /** Puts the firewall rules in the kernel, and deletes the conntrack entries that they make stale. */
    refresh(): Promise<void>;
    /** Address families by which this host leads out of the network. */
    exitsOf(network: string): Promise<readonly (4 | 6)[]>;
  };
  readonly mesh: Pick<Mesh, 'isMeshPort' | 'follow' | 'targets' | 'choose'>;
  readonly log: Log;
}

export type PublishedEndpoint = EndpointRecord & { readonly published: readonly PublishedPort[] };

export class Publisher implements PortPublisher {
  readonly #proxy = new ProxyThread();
  readonly #options: PublisherOptions;
  readonly #reservations = new Reservations(this.#proxy);
  /** One change at a time. */
  #turn: Promise<unknown> = Promise.resolve();
  /** The ports as Docker asked for them, by endpoint. */
  readonly #asked = new Map<string, readonly PortMapping[]>();
  /** Number of `endpoints` at the last `follow`. */
  #followed = 0;

  constructor(options: PublisherOptions) {
    this.#options = options;
  }

  /** After a restart of the host there are endpoints whose containers are gone, until Docker deletes them. */
  endpoints(): PublishedEndpoint[] {
    const { store } = this.#options;
    return [...store.endpoints.values()].filter(
      (endpoint): endpoint is PublishedEndpoint =>
        endpoint.published !== undefined &&
        (!store.isInherited(endpoint) || existsSync(endpoint.sandbox ?? '')),
    );
  }

  /** There is work for `follow`, whatever the other hosts do. */
  get isPending(): boolean {
    return this.endpoints().length !== this.#followed || this.#reservations.isPending;
  }

  /** All that ports of this host lead to. */
  targets(): DnatTarget[] {
    const { mesh } = this.#options;
    const own = this.endpoints().map(({ id, ips, overlay, published }) => {
      return { id, ips, published: published.filter((port) => !mesh.isMeshPort(overlay, port)) };
    });
    return [...own, ...mesh.targets()];
  }

  /** Those that firewall rules may lead to: what other programs of this host serve stays theirs. */
  reserved(): DnatTarget[] {
    const shared = new Set(this.#options.mesh.targets().map(({ id }) => id));
    return this.targets().map((target) => {
      const isOurs = (port: PublishedPort): boolean =>
        !shared.has(target.id) || this.#reservations.has(target.id, port);
      return { ...target, published: target.published.filter(isOurs) };
    });
  }

  get slots(): ProxySlots {
    return this.#proxy.slots;
  }

  /** Ports that lead to a container, but are not reserved, and why. */
  get unreserved(): readonly string[] {
    return this.#reservations.failuresOf(new Set(this.endpoints().map(({ id }) => id)));
  }

  /** Ports of all hosts that others have on this one. */
  get unopened(): readonly string[] {
    return this.#reservations.failuresOf(new Set(this.#options.mesh.targets().map(({ id }) => id)));
  }

  want(id: string, ports: readonly PortMapping[]): void {
    const { store } = this.#options;
    const endpoint = store.endpoints.get(id);
    if (endpoint !== undefined && ports.length > 0)
      store.putEndpoint({ ...endpoint, wantedPorts: wantedText(ports) });
  }

  async publish(id: string, ports: readonly PortMapping[], isSplit = false): Promise<void> {
    const { store, gateway } = this.#options;
    const endpoint = store.endpoints.get(id);
    if (endpoint === undefined)
      throw new OverlaydError('OVL_DOCKER_ENDPOINT', `endpoint ${id.slice(0, 12)} is not known to overlayd`, {
        hint: 'Start the container again.',
      });
    // The container starts all the same; unpublished.ts says why its ports are closed.
    if (ports.length === 0 || (await gateway.exitsOf(endpoint.overlay)).length === 0) return;
    const { sandbox } = endpoint;
    const ipv4Source =
      sandbox !== undefined && hasFamily(endpoint, 6) ? await ipv4SourceIn(sandbox) : undefined;
    try {
      await this.#inTurn(() => this.#open(id, ports, { isSplit, ipv4Source }));
    } finally {
      await gateway.refresh();
    }
  }

  async revoke(id: string, isLeaving = false): Promise<void> {
    const { store, gateway } = this.#options;
    const isRevoked = await this.#inTurn(async () => {
      const endpoint = store.endpoints.get(id);
      this.#asked.delete(id);
      if (endpoint?.published === undefined) return false;
      this.#record(id, undefined, undefined);
      await this.#followAll();
      return true;
    });
    if (isRevoked) await gateway.refresh();
    if (isLeaving) await this.#takeOverIpv6(id);
  }

  /** Docker 29 does not tell the IPv4 gateway that the IPv6 gateway has left. */
  async #takeOverIpv6(leaving: string): Promise<void> {
    const { store, log } = this.#options;
    const endpoint = store.endpoints.get(leaving);
    const other = endpoint !== undefined && hasFamily(endpoint, 6) ? this.#otherOf(endpoint) : undefined;
    const ports = other?.publishedFamily === 4 ? this.#asked.get(other.id) : undefined;
    if (other === undefined || ports === undefined) return;
    await this.publish(other.id, ports).catch((err: unknown) =>
      log.debug({ err }, 'another network has the IPv6 ports of the container'),
    );
  }

  /** Reserves the ports of an earlier run, without a change of the firewall rules. */
  async restore(): Promise<void> {
    await this.#inTurn(() => this.#followAll());
  }

  /** Listeners for what is published, also by an earlier run, and on other hosts. */
  async follow(): Promise<void> {
    const changed = await this.#inTurn(() => this.#followAll());
    if (changed.length > 0) await this.#options.gateway.refresh();
  }

  /** A port that all hosts open for the network, with a container or not: `record` has them know. Throws OverlaydError. */
  async share(network: string, port: PortMapping, record: () => void): Promise<void> {
    await this.#inTurn(async () => {
      await this.#followAll();
      await this.#choose(network, port);
      record();
      await this.#followAll();
    });
    await this.#options.gateway.refresh();
  }

  /** Returns the ports of all hosts that came or went. */
  async #followAll(): Promise<readonly PublishedPort[]> {
    const changed = this.#options.mesh.follow();
    this.#followed = this.endpoints().length;
    await this.#reservations.sync(this.targets());
    return changed;
  }

  /** The firewall rules stay, and with them the connections from outside. */
  close(): Promise<void> {
    return this.#inTurn(() => this.#proxy.close());
  }

  /** Changes nothing if it throws. */
  async #open(id: string, ports: readonly PortMapping[], facts: Omit<GatewayFacts, 'other'>): Promise<void> {
    const { store, mesh } = this.#options;
    // Containers that are gone may have had these ports.
    await this.#followAll();
    const endpoint = store.endpoints.get(id);
    if (endpoint === undefined) return;
    const other = this.#otherOf(endpoint);
    const family = publishedFamily(endpoint, { ...facts, other });
    if (endpoint.published !== undefined && endpoint.publishedFamily === family) return;
    // A mesh port is open for both families. It belongs to the network of the IPv4 gateway.
    const share = <T extends PublishedPort>(
      all: readonly T[],
      own: EndpointRecord,
      its: 4 | 6 | undefined,
    ): T[] =>
      all.flatMap((port) => (its === 4 && mesh.isMeshPort(own.overlay, port) ? port : inFamily([port], its)));
    const left =
      family === 6 && other !== undefined
        ? ports.filter((port) => !mesh.isMeshPort(other.overlay, port))
        : ports;
    const wanted = share(withChosenPorts(left, endpoint), endpoint, family);
    try {
      this.#record(id, undefined, undefined);
      if (other !== undefined && family !== undefined) {
        const its = family === 4 ? 6 : 4;
        this.#record(other.id, share(other.published, other, its), its);
      }
      await this.#followAll();
      this.#record(id, await this.#reserveAndLog(endpoint, wanted), family);
      this.#asked.set(id, ports);
    } catch (error) {
      for (const before of [endpoint, other ?? []].flat())
        this.#record(before.id, before.published, before.publishedFamily);
      throw error;
    } finally {
      await this.#followAll();
    }
  }

  /** Another endpoint of the same container that has published ports. */
  #otherOf({ id, sandbox }: EndpointRecord): PublishedEndpoint | undefined {
    if (sandbox === undefined) return undefined;
    return this.endpoints().find((other) => other.id !== id && other.sandbox === sandbox);
  }

  /** Reads the record again, because other calls may have changed it. */
  #record(id: string, published: PublishedPort[] | undefined, family: 4 | 6 | undefined): void {
    const { store } = this.#options;
    const endpoint = store.endpoints.get(id);
    if (endpoint === undefined || endpoint.published === published) return;
    const { published: _, publishedFamily: _family, ...rest } = endpoint;
    store.putEndpoint({
      ...rest,
      ...(published !== undefined && { published }),
      ...(family !== undefined && { publishedFamily: family }),
    });
  }

  async #reserveAndLog(endpoint: EndpointRecord, ports: readonly PortMapping[]): Promise<PublishedPort[]> {
    const count = this.endpoints().reduce((sum, { published }) => sum + published.length, ports.length);
    if (count > PORTS_MAX)
      throw new OverlaydError('OVL_PORTS_MAX', `this host publishes at most ${PORTS_MAX} ports`, {
        hint: 'Publish fewer ports (-p), or run the container with --network host.',
      });
    const published = await this.#reserve(endpoint, ports);
    for (const { hostPort, port, protocol } of published.filter((_, i) => ports[i]?.hostPort === 0)) {
      const said = `port ${port}/${protocol} of a container is published as ${hostPort}`;
      this.#options.log.info({ ip: endpoint.ips.join(',') }, said);
    }
    return published;
  }

  /** In the same order; all ports or none. */
  async #reserve(endpoint: EndpointRecord, ports: readonly PortMapping[]): Promise<PublishedPort[]> {
    const { mesh } = this.#options;
    const canBeMeshPort = (port: PortMapping): boolean => mesh.isMeshPort(endpoint.overlay, port);
    const own = await this.#reservations.open(
      endpoint,
      ports.filter((port) => !canBeMeshPort(port)),
    );
    const published: PublishedPort[] = [];
    for (const port of ports)
      published.push(canBeMeshPort(port) ? await this.#choose(endpoint.overlay, port) : own.shift()!);
    return published;
  }

  #choose(network: string, port: PortMapping): Promise<PublishedPort> {
    return this.#options.mesh.choose(network, port, (target) => this.#reservations.openIfFree(target));
  }

  #inTurn<T>(work: () => Promise<T>): Promise<T> {
    const done = this.#turn.then(work);
    this.#turn = done.catch(() => undefined);
    return done;
  }
}
