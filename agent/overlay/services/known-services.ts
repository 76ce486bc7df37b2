/**
 * Tracks the services of the networks that this host is attached to, resolves their names, and keeps their
 * rows in the packet core up to date.
 */
import { endpointAddresses, endpointName } from '../../../proto/names/endpoint-addresses.ts';
import { isAwaited, isServing, backendsOf, takesConnections } from '../../../proto/services/backends.ts';
import type { Backend } from '../../../proto/services/backends.ts';
import { identify } from '../../../proto/services/containers.ts';
import { yieldsName } from '../../../proto/services/copies.ts';
import { addressesForBackend, uniqueAliasOf } from '../../../proto/services/identity.ts';
import { prefersSameHost } from '../../../proto/services/preference.ts';
import { isService } from '../../../proto/services/services.ts';
import type { Service } from '../../../proto/services/services.ts';
import { StableAddresses } from '../../../proto/services/stable-addresses.ts';
import type { BalancedNames, ServiceName } from '../../../proto/services/stable-addresses.ts';
import type { Winner } from '../../../proto/view/network-table.ts';
import { monotonicMs } from '../../platform/base/clock.ts';
import type { ChosenView } from './chosen-view.ts';
import { Outages } from './outages.ts';
import type { CoreService, ServiceRows } from './service-rows.ts';

export interface AttachedNetwork {
  /** The network's index in the data path. */
  readonly index: number;
  readonly name: string;
  readonly vni: number;
}

export interface KnownServicesOptions {
  readonly self: string;
  readonly view: Pick<ChosenView, 'winners' | 'named' | 'endpointWith'> &
    Partial<Pick<ChosenView, 'claimedNames' | 'hasName'>>;
  readonly networks: () => readonly AttachedNetwork[];
  readonly rows: ServiceRows;
  /** The names that held a virtual IP before the daemon restarted. */
  readonly restored?: (vni: number) => readonly ServiceName[];
}

/** A client that belongs to a Compose project. */
export interface ProjectClient {
  readonly project: string;
  readonly ips: readonly string[];
}

/** A virtual IP that another system, such as Docker Swarm, has assigned to a service. */
export interface VirtualAddress {
  readonly vni: number;
  readonly ip: string;
  /** The addresses of the service's containers. */
  readonly tasks: readonly string[];
}

interface NetworkState extends BalancedNames {
  readonly network: AttachedNetwork;
  readonly source: StableAddresses;
  readonly outages: Outages;
  /** Caches the packet core's rows for each service. */
  readonly rows: WeakMap<Service, readonly CoreService[]>;
}

const TASKS = 'tasks.';
/** A row with these values matches every protocol and port of the virtual IP. */
const ALL_PORTS = { protocol: 0, port: 0 } as const;

export class KnownServices {
  readonly #options: KnownServicesOptions;
  /** The state of each attached network, by VNI. */
  #known = new Map<number, NetworkState>();
  #vips: readonly VirtualAddress[] = [];

  constructor(options: KnownServicesOptions) {
    this.#options = options;
  }

  of(vni: number): ReadonlyMap<string, Service> {
    return this.#known.get(vni)?.services ?? new Map();
  }

  /** The names that hold a virtual IP, including those with one backend or none. */
  vipHolders(vni: number): ServiceName[] {
    return this.#known.get(vni)?.source.held() ?? [];
  }

  /** Returns the services without a serving backend. Call it after each `update` too. See outages.ts. */
  noteOutages(isDown: (host: string) => boolean): { network: string; service: string }[] {
    return [...this.#known.values()].flatMap(({ network, services, outages }) =>
      outages
        .update(services, (name) => this.#options.view.named(network.vni, name), isDown)
        .map((service) => ({ network: network.name, service })),
    );
  }

  /** Recomputes the services and their rows. Call when endpoint records or networks have changed. */
  update(): void {
    const { networks, rows } = this.#options;
    const before = this.#known;
    this.#known = new Map(
      networks().map((network) => {
        const known = before.get(network.vni);
        const isKept = known?.network.index === network.index;
        // The packet core deleted the rows of a network when that network was recreated.
        if (!isKept) rows.forget(network.index);
        return [network.vni, this.#read(network, isKept ? known : undefined)];
      }),
    );
    const all = [...this.#known.values()];
    rows.update(
      [
        // These rows come first, so that a client never gets a new backend of the common row.
        ...all.flatMap((known) => this.#clientRows(known)),
        ...all.flatMap((known) => this.#coreServices(known, [...known.services.values(), ...known.former])),
        ...this.#vipRows(),
      ],
      all.flatMap((known) => this.#coreServices(known, known.spare)),
    );
  }

  /**
   * Sets the virtual IPs of other systems that this host also balances. They take effect at the next
   * `update`.
   */
  setVips(vips: readonly VirtualAddress[]): void {
    this.#vips = vips;
  }

  get hasVips(): boolean {
    return this.#vips.length > 0;
  }

  #vipRows(): CoreService[] {
    const { view } = this.#options;
    return this.#vips.flatMap(({ vni, ip, tasks }) => {
      const network = this.#known.get(vni)?.network;
      if (network === undefined) return [];
      const wanted = new Set(tasks);
      const backends = backendsOf(view.winners(vni)).filter(({ addresses }) =>
        addresses.some((address) => wanted.has(address)),
      );
      return this.#rowsOf(network, { addresses: [ip], backends });
    });
  }

  /**
   * Gives a client of this host its own row for each virtual IP whose name its project shares with another
   * one. The address stays the same, because the client may have resolved it before the other project came.
   */
  #clientRows({ network, services, former }: NetworkState): CoreService[] {
    const { self, view } = this.#options;
    const { vni } = network;
    const local = [...view.winners(vni)].filter(({ owner }) => owner === self);
    const formerByName = new Map(former.map((service) => [service.name, service]));

    return [...Map.groupBy(local, (endpoint) => identify(endpoint).project)].flatMap(([project, clients]) => {
      const names = project === undefined ? [] : [...(view.claimedNames?.(vni, project) ?? [])];
      const ips = clients.flatMap((client) => client.ips.map(({ ip }) => ip));

      return names.flatMap((name) => {
        const { addresses = [] } = services.get(name) ?? formerByName.get(name) ?? {};
        const reached = view.named(vni, name, project);
        if (addresses.length === 0 || isSame(reached, view.named(vni, name))) return [];
        return this.#rowsOf(network, { addresses, backends: backendsOf(reached) }).flatMap((row) =>
          ips.filter((ip) => isSameFamily(ip, row.ip)).map((client) => ({ ...row, client })),
        );
      });
    });
  }

  #coreServices({ network, rows }: NetworkState, services: readonly Service[]): CoreService[] {
    return services.flatMap((service) => {
      const compute = (): CoreService[] => this.#rowsOf(network, service);
      // These rows are not cached, because they also depend on the addresses of other containers.
      return mayWait(service.backends) ? compute() : rows.getOrInsertComputed(service, compute);
    });
  }

  #rowsOf(
    { index: network, vni }: AttachedNetwork,
    { addresses, backends }: Pick<Service, 'addresses' | 'backends'>,
  ): CoreService[] {
    const { self, view } = this.#options;
    const isAnyServing = backends.some(isServing);
    const isLocalPreferred = prefersSameHost(backends);
    const isWaiting = mayWait(backends);
    const usable = backends.filter(
      (backend) =>
        backend.state !== 'gone' || (isWaiting && isAwaited(backend, (ip) => view.endpointWith(vni, ip))),
    );
    return addresses.map((ip) => ({
      network,
      ip,
      ...ALL_PORTS,
      backends: usable.flatMap((backend) => {
        const own = backend.addresses.find((each) => isSameFamily(each, ip));
        const isDraining = backend.state !== 'gone' && !takesConnections(backend, isAnyServing);
        const isSpare = isLocalPreferred && backend.host !== self;
        return own === undefined ? [] : [{ network, ip: own, port: 0, isDraining, isSpare }];
      }),
    }));
  }

  /**
   * Returns the addresses of a name, or undefined if it does not exist. A client gets a virtual IP only if it
   * has a route to it: `routedVni` is the VNI whose service prefix the client has a route to. `own` are the
   * client's addresses if it has this name itself.
   */
  resolve(
    vni: number,
    name: string,
    routedVni: number | undefined,
    own?: readonly string[],
    client?: ProjectClient,
  ): readonly string[] | undefined {
    // A copy that yields its name to another one must still be able to bind to that name.
    const self = own?.[0] === undefined ? undefined : this.#options.view.endpointWith(vni, own[0]);
    if (self !== undefined && yieldsName(self, name)) return own;

    const known = this.#known.get(vni);
    const service = known?.services.get(name);
    const reached = this.named(vni, name, client?.project);
    const isNarrowed = client !== undefined && !isSame(reached, this.named(vni, name));
    // A query for an unknown name is forwarded, and Docker would respond with any local container.
    if (reached.length === 0 && own === undefined && this.#options.view.hasName?.(vni, name) === true)
      return [];
    if (known === undefined || service === undefined) return endpointAddresses(reached);
    if (own !== undefined) return addressesForBackend(own, reached);
    if (isNarrowed && !isService(name, reached)) return endpointAddresses(reached);

    const { addresses } = service;
    const isInstalled = addresses.every((ip) => {
      const row = { network: known.network.index, ip, ...ALL_PORTS };
      const clients = isNarrowed ? client.ips.filter((each) => isSameFamily(each, ip)) : [];
      const wanted = [row, ...clients.map((each) => ({ ...row, client: each }))];
      return wanted.every((each) => this.#options.rows.indexOf(each) !== undefined);
    });
    if (routedVni === vni && addresses.length > 0 && isInstalled) return addresses;
    return backendAddresses(isNarrowed ? backendsOf(reached) : service.backends);
  }

  /** Whether a container of the Compose project has the name, or had it until it stopped. */
  isClaimed(vni: number, name: string, project: string): boolean {
    return Iterator.from(this.#options.view.claimedNames?.(vni, project) ?? []).some((each) => each === name);
  }

  /** The endpoints that a name stands for. `project` is the client's Compose project. */
  named(vni: number, name: string, project?: string): readonly Winner[] {
    const { view } = this.#options;
    const named = view.named(vni, name, project);
    const isTasks = named.length === 0 && name.startsWith(TASKS);
    return isTasks ? view.named(vni, name.slice(TASKS.length), project) : named;
  }

  /**
   * The name of the container or service that has an address. Compose gives replicas the same container name
   * on each host. Such a name does not resolve back to the container, so the container goes by an alias.
   */
  reverse(vni: number, ip: string): string | undefined {
    const { view } = this.#options;
    const endpoint = view.endpointWith(vni, ip);
    const name = endpointName(endpoint, ip);
    if (endpoint === undefined || name === undefined) return this.nameOf(vni, ip);
    const isUnique = (each: string): boolean =>
      !this.of(vni).has(each) &&
      !yieldsName(endpoint, each) &&
      view.named(vni, each).filter(({ held }) => !held).length <= 1;
    return isUnique(name.toLowerCase()) ? name : (uniqueAliasOf(endpoint, isUnique) ?? name);
  }

  /** The name of the service that has this virtual IP. */
  nameOf(vni: number, ip: string): string | undefined {
    const known = this.#known.get(vni);
    for (const services of known ? [known.services, known.former] : [])
      for (const { name, addresses } of services.values()) if (addresses.includes(ip)) return name;
    return undefined;
  }

  /** The row indexes of a service in the packet core, one per installed virtual IP. */
  indexesOf({ index: network }: Pick<AttachedNetwork, 'index'>, { addresses }: Service): number[] {
    return addresses.flatMap((ip) => this.#options.rows.indexOf({ network, ip, ...ALL_PORTS }) ?? []);
  }

  #read(network: AttachedNetwork, before: NetworkState | undefined): NetworkState {
    const { view, restored } = this.#options;
    const source = before?.source ?? new StableAddresses(network.vni, view, restored?.(network.vni) ?? []);
    const outages = before?.outages ?? new Outages();
    return { network, source, outages, rows: before?.rows ?? new WeakMap(), ...source.read(monotonicMs()) };
  }
}

function isSame(some: readonly Winner[], others: readonly Winner[]): boolean {
  return some.length === others.length && some.every((endpoint, index) => endpoint === others[index]);
}

function isSameFamily(ip: string, other: string): boolean {
  return ip.includes(':') === other.includes(':');
}

/** True if no backend takes connections, but one did until its host went down. */
function mayWait(backends: readonly Backend[]): boolean {
  return (
    backends.some(({ wasServing }) => wasServing) && !backends.some((each) => takesConnections(each, false))
  );
}

/**
 * The addresses of the healthy backends; failing that, of the backends on live hosts; failing that, of all
 * backends.
 */
function backendAddresses(backends: readonly Backend[]): string[] {
  const live = backends.filter(({ state }) => state !== 'gone');
  const [best = backends] = [live.filter(isServing), live].filter(({ length }) => length > 0);
  return best.flatMap(({ addresses }) => addresses);
}
