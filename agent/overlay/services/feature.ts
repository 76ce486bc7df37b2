/**
 * Services: resolves names on this host's networks, and keeps the load balancer's tables in the packet core
 * up to date.
 */
import type { Service as KnownService } from '../../../proto/services/services.ts';
import { TABLE } from '../../../proto/state/interface.ts';
import type { StateChange } from '../../../proto/state/interface.ts';
import type { Winner } from '../../../proto/view/network-table.ts';
import { route } from '../../platform/api/route.ts';
import type { Route } from '../../platform/api/route.ts';
import { everySeconds } from '../../platform/base/beat.ts';
import { pauseAfterMs } from '../../platform/base/burst.ts';
import { monotonicMs } from '../../platform/base/clock.ts';
import { limited } from '../../platform/base/findings/finding.ts';
import type { Finding } from '../../platform/base/findings/finding.ts';
import { CoalescedTask } from '../../platform/base/serial-queue.ts';
import { unwatchAll } from '../../platform/base/signal.ts';
import type { Unwatch, Watchable } from '../../platform/base/signal.ts';
import { BACKEND_MAX, SERVICE_MAX } from '../../datapath/dataplane/shared/core-abi.ts';
import type { Dataplane } from '../../datapath/dataplane/dataplane.ts';
import type { Feature } from '../../platform/feature/feature.ts';
import type { Metric } from '../../platform/metrics/metric.ts';
import type { VirtualIpAccess } from '../endpoints/endpoint.ts';
import type { ServiceBlocks } from '../ipam/service-blocks.ts';
import { servicesApi } from './api.ts';
import { serviceLimits, servicesFindings, withoutAddress } from './findings.ts';
import type { NetworkService } from './findings.ts';
import { KnownServices } from './known-services.ts';
import type {
  AttachedNetwork,
  KnownServicesOptions,
  ProjectClient,
  VirtualAddress,
} from './known-services.ts';
import { listServices, withPublished } from './listing.ts';
import type { SharedPorts } from './listing.ts';
import { servicesMetrics } from './metrics.ts';
import type { NamesCache } from './names-cache.ts';
import type { Service } from './schemas.ts';
import { ServiceRows } from './service-rows.ts';
import { UnhealthyReplicas } from './unhealthy-replicas.ts';

export interface ServicesOptions extends Pick<
  KnownServicesOptions,
  'self' | 'state' | 'isTaken' | 'isComplete' | 'formerClients'
> {
  readonly blocks: Pick<ServiceBlocks, 'spacesOf' | 'setVirtual' | 'changed'>;
  readonly recordsChanged: Watchable<readonly StateChange[]>;
  readonly cache: Pick<NamesCache, 'changed' | 'restoredVipHolders' | 'saveVipHolders'> & {
    readonly view: KnownServicesOptions['view'];
  };
  /** Signals every change of a MAC or IP address, named or not. */
  readonly addressesChanged: Watchable;
  readonly networksChanged: Watchable;
  /** The networks that this host is attached to. */
  readonly networks: () => readonly AttachedNetwork[];
  /** The VNI of the one of `networks` that has this name. */
  readonly vniOf: (name: string) => number | undefined;
  /** The networks whose records this host only reads, in order to open their mesh ports. */
  readonly others: () => readonly Omit<AttachedNetwork, 'index'>[];
  readonly sharedPorts: (network: string) => SharedPorts | undefined;
  /** The names with published ports on all networks, without their backends. */
  readonly publishedServices: () => readonly Service[];
  readonly isDown: (host: string) => boolean;
  /** Returns the name of a network. Throws OverlaydError if the network does not exist. */
  readonly nameOf: (nameOrId: string) => string;
  readonly dataplane: Pick<Dataplane, 'apply' | 'backendConnections' | 'serviceConnections'>;
}

/** Half of the packet core's service rows and backend rows. Mesh ports use the other half. */
export const SERVICES_MAX = SERVICE_MAX / 2;
export const BACKENDS_MAX = BACKEND_MAX / 2;
/**
 * Services are also updated at this interval without a change, which releases virtual IPs whose hold has
 * expired.
 */
const AUDIT_SECONDS = 600;
/**
 * The pause after an update is this multiple of the update's duration, so updates take at most a fifth of the
 * time.
 */
const PAUSE_FACTOR = 4;

export class ServicesFeature implements Feature {
  readonly routes: readonly Route[];
  readonly metrics: readonly Metric[];
  readonly #options: ServicesOptions;
  readonly #rows: ServiceRows;
  readonly #known: KnownServices;
  readonly #unhealthy = new UnhealthyReplicas(() => {
    const { networks, cache } = this.#options;
    return networks().map(({ name, vni }) => ({
      name,
      endpoints: cache.view.winners(vni),
      services: this.of(vni),
    }));
  });
  readonly #task = new CoalescedTask(() => this.#update());
  readonly #unwatch: Unwatch;
  #pauseUntilMs = 0;

  constructor(options: ServicesOptions) {
    const { cache, blocks, dataplane } = options;
    const limits = { firstIndex: 0, servicesMax: SERVICES_MAX, backendsMax: BACKENDS_MAX };
    this.#options = options;
    this.#rows = new ServiceRows({ dataplane, ...limits });
    this.#known = new KnownServices({
      ...options,
      view: cache.view,
      spacesOf: (id) => blocks.spacesOf(id),
      rows: this.#rows,
      restored: (vni) => cache.restoredVipHolders(vni),
    });
    this.metrics = servicesMetrics({
      services: () => this.#all(),
      unavailable: () => this.#known.noteOutages(options.isDown),
      refused: () => this.#rows.refused,
      connections: () => dataplane.serviceConnections(),
    });
    this.routes = [
      route(servicesApi.list, ({ query: { network } }) => this.list(network)),
      route(servicesApi.show, ({ parameters: { name = '' }, query: { network } }) =>
        this.show(name, network),
      ),
    ];
    const schedule = (): void => this.#task.schedule(Math.max(0, this.#pauseUntilMs - monotonicMs()));
    this.#unwatch = unwatchAll(
      cache.changed.watch(schedule),
      blocks.changed.watch(schedule),
      options.recordsChanged.watch((changes) => {
        if (changes.some(({ table }) => table === TABLE.serviceAddress)) schedule();
      }),
      // The backends of a Swarm service are identified by address, and need not have a name.
      options.addressesChanged.watch(() => {
        if (this.#known.hasVips || this.#known.isOutdated) schedule();
      }),
      everySeconds(1, () => {
        if (this.#known.isOutdated) schedule();
      }),
      // The packet core deletes the rows of a network together with the network, so this update cannot wait.
      options.networksChanged.watch(() => this.#update()),
      everySeconds(AUDIT_SECONDS, schedule),
    );
    this.#update();
  }

  /** Sets the virtual IPs of Docker Swarm's services, which this host also balances. */
  setVips(vips: readonly VirtualAddress[]): void {
    this.#known.setVips(vips);
    this.#update();
  }

  /** Returns the addresses of a name, or undefined if it does not exist. See `KnownServices.resolve`. */
  resolve(
    network: string,
    name: string,
    access: VirtualIpAccess,
    own?: readonly string[],
    client?: ProjectClient,
  ): readonly string[] | undefined {
    const vni = this.#options.vniOf(network);
    return vni === undefined ? undefined : this.#known.resolve(vni, name, access, own, client);
  }

  /** The services of a network that this host is attached to, by name. */
  of(vni: number): ReadonlyMap<string, KnownService> {
    return this.#known.of(vni);
  }

  /** The name that a virtual IP leads to, even if that name is no service any more. */
  nameOf(vni: number, ip: string): string | undefined {
    return this.#known.nameOf(vni, ip);
  }

  /** See `KnownServices.isClaimed`. */
  isClaimed(network: string, name: string, project: string): boolean {
    const vni = this.#options.vniOf(network);
    return vni !== undefined && this.#known.isClaimed(vni, name, project);
  }

  /** The endpoints that a name stands for, or all endpoints of the network. */
  endpoints(network: string, name?: string): readonly Winner[] {
    const vni = this.#options.vniOf(network);
    if (vni === undefined) return [];
    return name === undefined ? [...this.#options.cache.view.winners(vni)] : this.#known.named(vni, name);
  }

  /** The name of the container or service that has an address on a network. */
  reverse(network: string, ip: string): string | undefined {
    const vni = this.#options.vniOf(network);
    return vni === undefined ? undefined : this.#known.reverse(vni, ip);
  }

  /** Lists the names on one network, or on all networks whose records this host holds. */
  list(network?: string, name?: string): Service[] {
    const all = this.#listed(network).flatMap(({ services }) => services);
    return name === undefined ? all : all.filter((service) => service.name === name.toLowerCase());
  }

  /** Like `list` for one name, but with the connections from this host. */
  show(name: string, network?: string): Service[] {
    const connections = this.#options.dataplane.backendConnections();
    return this.#listed(network).flatMap(({ vni, services }) =>
      services
        .filter((service) => service.name === name.toLowerCase())
        .map((service) => withConnections(service, vni, connections)),
    );
  }

  findings(): Finding[] {
    const lacking = this.#options.networks().flatMap(({ name, vni }) => {
      const { services, spaces } = this.#known.namesOf(vni) ?? {};
      return services && spaces ? withoutAddress(name, [...services.values()], spaces) : [];
    });
    return [
      ...servicesFindings(this.#all()),
      ...this.#unhealthy.findings(monotonicMs()),
      ...limited(lacking),
    ];
  }

  limits(): Finding[] {
    const { leftOut } = this.#rows;
    if (leftOut.length === 0) return [];
    const services = this.#options
      .networks()
      .flatMap(({ name: network, vni, index }) =>
        Array.from(this.#known.of(vni).values(), (service) => ({ network, index, service })),
      );
    return serviceLimits(leftOut, services);
  }

  close(): Promise<void> {
    this.#unwatch();
    return this.#task.close();
  }

  #listed(network: string | undefined): { vni: number; services: Service[] }[] {
    const { cache, networks, others, sharedPorts, nameOf } = this.#options;
    const { view } = cache;
    const only = network === undefined ? undefined : nameOf(network);
    const published = this.#options.publishedServices();
    const attached = new Set(networks().map(({ vni }) => vni));
    return [...networks(), ...others()]
      .filter(({ name }) => only === undefined || name === only)
      .map(({ id, name, vni }) => {
        const known = attached.has(vni) ? this.#known.of(vni) : this.#known.ofOther({ id, vni });
        const rows = listServices(name, view.winners(vni), known, sharedPorts(name));
        const ofNetwork = published.filter((row) => row.network === name);
        return { vni, services: withPublished(rows, ofNetwork) };
      });
  }

  #update(): void {
    const began = monotonicMs();
    this.#known.update();
    this.#known.noteOutages(this.#options.isDown);
    this.#unhealthy.update(began);
    this.#shareAddresses();
    const now = monotonicMs();
    this.#pauseUntilMs = now + pauseAfterMs(now - began, PAUSE_FACTOR);
  }

  /** Passes the virtual IPs to the state directory and to the address pools. */
  #shareAddresses(): void {
    const { cache, blocks, networks } = this.#options;
    const all = networks().flatMap(({ id, vni }) => {
      const names = this.#known.namesOf(vni);
      return names === undefined ? [] : { id, vni, names };
    });
    cache.saveVipHolders(new Map(all.map(({ vni, names }) => [vni, names.stored()])));

    const inUse = all.filter(({ names }) => names.services.size + names.held.size > 0);
    blocks.setVirtual(new Map(inUse.map(({ id, names }) => [id, names.virtualIps()])));
  }

  #all(): NetworkService[] {
    return this.#options.networks().flatMap((network) =>
      Array.from(this.#known.of(network.vni).values(), (service) => ({
        network: network.name,
        service,
        indexes: this.#known.indexesOf(network, service),
      })),
    );
  }
}

function withConnections(service: Service, vni: number, counts: ReadonlyMap<string, number>): Service {
  if (service.mode !== 'vip') return service;
  const connections = (addresses: readonly string[]): number =>
    addresses.reduce((sum, ip) => sum + (counts.get(`${vni} ${ip}`) ?? 0), 0);
  return {
    ...service,
    members: service.members.map((backend) => ({ ...backend, connections: connections(backend.addresses) })),
  };
}
