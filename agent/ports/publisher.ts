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
import type { Mesh } from './mesh.ts';
import type { PublishedPlace } from './mesh-places.ts';
import type { RelaySlots } from './relay.ts';
import { RelayThread } from './relay-thread.ts';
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
  readonly mesh: Pick<Mesh, 'shares' | 'follow' | 'places' | 'choose'>;
  readonly log: Log;
}

export type PublishedEndpoint = EndpointRecord & { readonly published: readonly PublishedPort[] };

export class Publisher implements PortPublisher {
  readonly #relay = new RelayThread();
  readonly #options: PublisherOptions;
  readonly #reservations = new Reservations(this.#relay);
  /** One change at a time. */
  #turn: Promise<unknown> = Promise.resolve();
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
  places(): PublishedPlace[] {
    const { mesh } = this.#options;
    const own = this.endpoints().map(({ id, ips, overlay, published }) => {
      return { id, ips, published: published.filter((port) => !mesh.shares(overlay, port)) };
    });
    return [...own, ...mesh.places()];
  }

  /** Those that firewall rules may lead to: what other programs of this host serve stays theirs. */
  reserved(): PublishedPlace[] {
    const shared = new Set(this.#options.mesh.places().map(({ id }) => id));
    return this.places().map((place) => {
      const isOurs = (port: PublishedPort): boolean =>
        !shared.has(place.id) || this.#reservations.has(place.id, port);
      return { ...place, published: place.published.filter(isOurs) };
    });
  }

  get slots(): RelaySlots {
    return this.#relay.slots;
  }

  /** Ports that lead to a container, but are not reserved, and why. */
  get unreserved(): readonly string[] {
    return this.#reservations.failuresOf(new Set(this.endpoints().map(({ id }) => id)));
  }

  /** Ports of all hosts that others have on this one. */
  get unopened(): readonly string[] {
    return this.#reservations.failuresOf(new Set(this.#options.mesh.places().map(({ id }) => id)));
  }

  want(id: string, ports: readonly PortMapping[]): void {
    const { store } = this.#options;
    const endpoint = store.endpoints.get(id);
    if (endpoint !== undefined && ports.length > 0)
      store.putEndpoint({ ...endpoint, wantedPorts: wantedText(ports) });
  }

  async publish(id: string, ports: readonly PortMapping[]): Promise<void> {
    const { store, gateway } = this.#options;
    const overlay = store.endpoints.get(id)?.overlay;
    if (overlay === undefined)
      throw new OverlaydError('OVL_DOCKER_ENDPOINT', `endpoint ${id.slice(0, 12)} is not known to overlayd`, {
        hint: 'Start the container again.',
      });
    // The container starts all the same; unpublished.ts says why its ports are closed.
    if (ports.length === 0 || (await gateway.exitsOf(overlay)).length === 0) return;
    await this.#inTurn(() => this.#open(id, ports));
    await gateway.refresh();
  }

  async revoke(id: string): Promise<void> {
    const { store, gateway } = this.#options;
    const isRevoked = await this.#inTurn(async () => {
      const endpoint = store.endpoints.get(id);
      if (endpoint?.published === undefined) return false;
      const { published: _, ...rest } = endpoint;
      store.putEndpoint(rest);
      await this.#followAll();
      return true;
    });
    if (isRevoked) await gateway.refresh();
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
    await this.#reservations.follow(this.places());
    return changed;
  }

  /** The firewall rules stay, and with them the connections from outside. */
  close(): Promise<void> {
    return this.#inTurn(() => this.#relay.close());
  }

  async #open(id: string, ports: readonly PortMapping[]): Promise<void> {
    const { store, log } = this.#options;
    // Containers that are gone may have had these ports.
    await this.#followAll();
    const endpoint = store.endpoints.get(id);
    if (endpoint === undefined || endpoint.published !== undefined) return;
    const count = this.endpoints().reduce((sum, { published }) => sum + published.length, ports.length);
    if (count > PORTS_MAX)
      throw new OverlaydError('OVL_PORTS_MAX', `this host publishes at most ${PORTS_MAX} ports`, {
        hint: 'Publish fewer ports (-p), or run the container with --network host.',
      });
    const published = await this.#reserve(endpoint, ports);
    // Other calls may have changed the record meanwhile.
    const now = store.endpoints.get(id);
    if (now !== undefined) store.putEndpoint({ ...now, published });
    for (const { hostPort, port, protocol } of published.filter((_, i) => ports[i]?.hostPort === 0)) {
      const said = `port ${port}/${protocol} of a container is published as ${hostPort}`;
      log.info({ ip: endpoint.ips.join(',') }, said);
    }
    await this.#followAll();
  }

  /** In the same order; all ports or none. */
  async #reserve(endpoint: EndpointRecord, ports: readonly PortMapping[]): Promise<PublishedPort[]> {
    const { mesh } = this.#options;
    const isShared = (port: PortMapping): boolean => mesh.shares(endpoint.overlay, port);
    try {
      const own = await this.#reservations.open(
        endpoint,
        ports.filter((port) => !isShared(port)),
      );
      const published: PublishedPort[] = [];
      for (const port of ports)
        published.push(isShared(port) ? await this.#choose(endpoint.overlay, port) : own.shift()!);
      return published;
    } catch (error) {
      await this.#followAll();
      throw error;
    }
  }

  #choose(network: string, port: PortMapping): Promise<PublishedPort> {
    return this.#options.mesh.choose(network, port, (place) => this.#reservations.openIfFree(place));
  }

  #inTurn<T>(work: () => Promise<T>): Promise<T> {
    const done = this.#turn.then(work);
    this.#turn = done.catch(() => undefined);
    return done;
  }
}
