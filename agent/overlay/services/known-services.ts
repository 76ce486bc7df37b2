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
import type { BalancedName } from '../../../proto/services/stable-addresses.ts';
import type { Winner } from '../../../proto/view/network-table.ts';
import { monotonicMs } from '../../platform/base/clock.ts';
import { FORMER_CLIENT } from '../../datapath/dataplane/dataplane.ts';
import type { VirtualIpAccess } from '../endpoints/endpoint.ts';
import type { ChosenView } from './chosen-view.ts';
import { NO_HOLDERS } from './names-file.ts';
import type { VipHolders } from './names-file.ts';
import { NetworkNames } from './network-names.ts';
import type { NetworkNamesOptions } from './network-names.ts';
import { Outages } from './outages.ts';
import type { CoreService, ServiceRows } from './service-rows.ts';

export interface AttachedNetwork {
  /** The network's index in the data path. */
  readonly index: number;
  readonly id: string;
  readonly name: string;
  readonly vni: number;
}

export interface KnownServicesOptions extends NetworkNamesOptions {
  readonly view: Pick<ChosenView, 'winners' | 'named' | 'endpointWith'> &
    Partial<Pick<ChosenView, 'claimedNames' | 'hasName'>>;
  readonly networks: () => readonly AttachedNetwork[];
  readonly rows: ServiceRows;
  /** The names that held a virtual IP before the daemon restarted. */
  readonly restored?: (vni: number) => VipHolders;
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

interface NetworkState {
  readonly network: AttachedNetwork;
  readonly names: NetworkNames;
  readonly outages: Outages;
  /** Caches the packet core's rows for each service. */
  readonly rows: WeakMap<BalancedName, readonly CoreService[]>;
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
    const isTaken = (vni: number, ip: string): boolean =>
      options.isTaken(vni, ip) || this.#vips.some((vip) => vip.vni === vni && vip.ip === ip);
    this.#options = { ...options, isTaken };
  }

  of(vni: number): ReadonlyMap<string, Service> {
    return this.namesOf(vni)?.services ?? new Map();
  }

  /** Undefined unless this host is attached to the network. */
  namesOf(vni: number): NetworkNames | undefined {
    return this.#known.get(vni)?.names;
  }

  /** The services of a network whose records this host only reads. */
  ofOther({ id, vni }: Pick<AttachedNetwork, 'id' | 'vni'>): ReadonlyMap<string, Service> {
    const names = new NetworkNames(vni, this.#options, NO_HOLDERS);
    names.update(monotonicMs(), id);
    return names.services;
  }

  /** See `NetworkNames.isOutdated`. */
  get isOutdated(): boolean {
    return this.#known.values().some(({ names }) => names.isOutdated);
  }

  /** Returns the services without a serving backend. Call it after each `update` too. See outages.ts. */
  noteOutages(isDown: (host: string) => boolean): { network: string; service: string }[] {
    return [...this.#known.values()].flatMap(({ network, names, outages }) =>
      outages
        .update(names.services, (name) => this.#options.view.named(network.vni, name), isDown)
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
    const held = all.flatMap((known) => this.#heldRows(known));
    const { used = [], empty = [] } = Object.groupBy(held, ({ backends }) =>
      backends.length > 0 ? 'used' : 'empty',
    );
    rows.update(
      [
        // These rows come first, so that a client never gets a new backend of the common row.
        ...all.flatMap((known) => this.#clientRows(known)),
        ...all.flatMap((known) => this.#formerRows(known)),
        ...used,
        ...this.#vipRows(),
      ],
      // With such a row, a client is refused at once.
      empty,
    );

    const now = monotonicMs();
    for (const [vni, { names }] of before) if (this.namesOf(vni) !== names) names.withdraw(now);
    for (const { names } of all) names.announce(now);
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
  #clientRows({ network, names }: NetworkState): CoreService[] {
    const { self, view, formerClients } = this.#options;
    const { vni } = network;
    const local = [...view.winners(vni)].filter(({ owner }) => owner === self);
    const formerIps = names.former.size === 0 ? new Set<string>() : formerClients(vni);

    return [...Map.groupBy(local, (endpoint) => identify(endpoint).project)].flatMap(([project, clients]) => {
      const claimed = project === undefined ? [] : [...(view.claimedNames?.(vni, project) ?? [])];
      const ips = clients.flatMap((client) => client.ips.map(({ ip }) => ip));

      return claimed.flatMap((name) => {
        if (!names.held.has(name) && !names.former.has(name)) return [];
        const reached = view.named(vni, name, project);
        if (isSame(reached, view.named(vni, name))) return [];

        const backends = backendsOf(reached);
        const rowsFor = (
          users: readonly string[],
          { addresses = [] }: Partial<BalancedName> = {},
        ): CoreService[] =>
          this.#rowsOf(network, { addresses, backends }).flatMap((row) =>
            users.filter((ip) => isSameFamily(ip, row.ip)).map((client) => ({ ...row, client })),
          );
        const formerUsers = ips.filter((ip) => formerIps.has(ip));
        return [...rowsFor(ips, names.held.get(name)), ...rowsFor(formerUsers, names.former.get(name))];
      });
    });
  }

  #heldRows({ network, names, rows }: NetworkState): CoreService[] {
    return [...names.held.values()].flatMap((held) => {
      const compute = (): CoreService[] => this.#rowsOf(network, held);
      // These rows are not cached, because they also depend on the addresses of other containers.
      return mayWait(held.backends) ? compute() : rows.getOrInsertComputed(held, compute);
    });
  }

  /** Until 0.10.0: the rows that only the containers reach that 0.8.0 has started. */
  #formerRows({ network, names }: NetworkState): CoreService[] {
    return [...names.former.values()]
      .flatMap((former) => this.#rowsOf(network, former))
      .map((row) => ({ ...row, client: FORMER_CLIENT }));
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
   * Returns the addresses of a name, or undefined if it does not exist. `own` are the client's addresses if
   * it has this name itself.
   */
  resolve(
    vni: number,
    name: string,
    access: VirtualIpAccess,
    own?: readonly string[],
    client?: ProjectClient,
  ): readonly string[] | undefined {
    // A copy that yields its name to another one must still be able to bind to that name.
    const self = own?.[0] === undefined ? undefined : this.#options.view.endpointWith(vni, own[0]);
    if (self !== undefined && yieldsName(self, name)) return own;

    const known = this.#known.get(vni);
    const service = known?.names.services.get(name);
    const reached = this.named(vni, name, client?.project);
    const isNarrowed = client !== undefined && !isSame(reached, this.named(vni, name));
    // A query for an unknown name is forwarded, and Docker would respond with any local container.
    if (reached.length === 0 && own === undefined && this.#options.view.hasName?.(vni, name) === true)
      return [];
    if (known === undefined || service === undefined) return endpointAddresses(reached);
    if (own !== undefined) return addressesForBackend(own, reached);
    if (isNarrowed && !isService(name, reached)) return endpointAddresses(reached);

    const areInstalled = (addresses: readonly string[], common = ''): boolean =>
      addresses.length > 0 &&
      addresses.every((ip) => {
        const row = { network: known.network.index, ip, ...ALL_PORTS };
        const clients = isNarrowed ? client.ips.filter((each) => isSameFamily(each, ip)) : [];
        return [common, ...clients].every(
          (each) => this.#options.rows.indexOf({ ...row, client: each }) !== undefined,
        );
      });
    if (access !== 'none' && areInstalled(service.addresses)) {
      known.names.noteResolved(service);
      return service.addresses;
    }

    const { addresses: former = [] } = known.names.former.get(name) ?? {};
    if (access === 'also-former' && service.mode === 'vip' && areInstalled(former, FORMER_CLIENT))
      return former;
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
    return this.namesOf(vni)?.nameAt(ip)?.name;
  }

  /** The row indexes of a service in the packet core, one per installed virtual IP. */
  indexesOf({ index: network }: Pick<AttachedNetwork, 'index'>, { addresses }: Service): number[] {
    return addresses.flatMap((ip) => this.#options.rows.indexOf({ network, ip, ...ALL_PORTS }) ?? []);
  }

  #read(network: AttachedNetwork, before: NetworkState | undefined): NetworkState {
    const { id, vni } = network;
    const known = before ?? {
      names: new NetworkNames(vni, this.#options, this.#options.restored?.(vni) ?? NO_HOLDERS),
      outages: new Outages(),
      rows: new WeakMap(),
    };
    known.names.update(monotonicMs(), id);
    return { ...known, network };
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
