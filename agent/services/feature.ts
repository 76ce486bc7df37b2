/** Services: what names of containers stand for on all hosts, and their rows in the packet core. */
import { endpointName } from '../../proto/names/endpoint-addresses.ts';
import type { StateChange } from '../../proto/state/interface.ts';
import { NetworkServices } from '../../proto/services/services.ts';
import type { ServiceName } from '../../proto/services/stable-addresses.ts';
import type { ForwardingView } from '../../proto/view/forwarding.ts';
import { isEndpointChange } from '../../proto/view/alias-records.ts';
import { route } from '../api/route.ts';
import type { Route } from '../api/route.ts';
import { afterChange } from '../base/beat.ts';
import { monotonicMs } from '../base/clock.ts';
import { limited } from '../base/finding.ts';
import type { Finding } from '../base/finding.ts';
import type { Dataplane } from '../dataplane/dataplane.ts';
import type { Feature } from '../feature/feature.ts';
import type { Metric } from '../metrics/metric.ts';
import { servicesApi } from './api.ts';
import { servicesFindings } from './findings.ts';
import type { NetworkService } from './findings.ts';
import { KnownServices } from './known-services.ts';
import type { KnownServicesOptions, AttachedNetwork, VirtualAddress } from './known-services.ts';
import { serviceLimits } from './limits.ts';
import { listServices } from './listing.ts';
import type { SharedPorts } from './listing.ts';
import { servicesMetrics } from './metrics.ts';
import { sameNameFindings } from './same-names.ts';
import type { Service } from './schemas.ts';
import { ServiceRows } from './service-rows.ts';

export interface ServicesOptions extends Pick<KnownServicesOptions, 'restored'> {
  readonly view: Pick<ForwardingView, 'winners' | 'named' | 'endpointWith'>;
  /** Another one after each change of what the view shows. */
  readonly version: () => number;
  /** Those that this host takes part in. */
  readonly networks: () => readonly AttachedNetwork[];
  /** Those that it only reads, to open their ports. */
  readonly others: () => readonly Pick<AttachedNetwork, 'name' | 'vni'>[];
  readonly sharedPorts: (network: string) => SharedPorts | undefined;
  /** Throws OverlaydError if there is none. */
  readonly nameOf: (nameOrId: string) => string;
  readonly dataplane: Pick<Dataplane, 'apply' | 'memberFlows' | 'serviceFlows'>;
}

/** Of the core's 16,384 and 65,536. The others are for published ports. */
const SERVICES_MAX = 8_192;
const BACKENDS_MAX = 32_768;
const LOOK_SECONDS = 2;
/** Reading all services may take no larger share of the time. */
const REST = 4;

export class ServicesFeature implements Feature {
  readonly routes: readonly Route[];
  readonly metrics: readonly Metric[];
  readonly #options: ServicesOptions;
  readonly #rows: ServiceRows;
  readonly #known: KnownServices;
  /** Which hosts are on a network may change without a word of their containers. */
  readonly #stopLooking: () => void;
  #timer: NodeJS.Timeout | undefined;
  #restUntilMs = 0;

  constructor(options: ServicesOptions) {
    const { dataplane } = options;
    const limits = { firstIndex: 0, servicesMax: SERVICES_MAX, backendsMax: BACKENDS_MAX };
    this.#options = options;
    this.#rows = new ServiceRows({ dataplane, ...limits });
    this.#known = new KnownServices({ ...options, rows: this.#rows });
    this.metrics = servicesMetrics({
      services: () => this.#all(),
      refused: () => this.#rows.refused,
      flows: () => dataplane.serviceFlows(),
    });
    this.routes = [
      route(servicesApi.list, ({ query: { network } }) => this.list(network)),
      route(servicesApi.show, ({ parameters: { name = '' }, query: { network } }) =>
        this.show(name, network),
      ),
    ];
    this.#stopLooking = afterChange(options.version, () => this.refresh(), { seconds: LOOK_SECONDS });
    this.refresh();
  }

  /** Networks may have changed. */
  refresh(): void {
    this.#known.update();
  }

  /** The names of a network that hold a virtual IP. */
  vipHolders(vni: number): ServiceName[] {
    return this.#known.vipHolders(vni);
  }

  setVips(vips: readonly VirtualAddress[]): void {
    this.#known.setVips(vips);
  }

  /** What a name on a network stands for; undefined: nobody has it. `reaches`: see KnownServices. */
  resolve(network: string, name: string, reaches: number | undefined): readonly string[] | undefined {
    const vni = this.#options.networks().find((each) => each.name === network)?.vni;
    return vni === undefined ? undefined : this.#known.resolve(vni, name, reaches);
  }

  /** The name of the container or service that has an address on a network. */
  reverse(network: string, ip: string): string | undefined {
    const { networks, view } = this.#options;
    const vni = networks().find((each) => each.name === network)?.vni;
    if (vni === undefined) return undefined;
    return endpointName(view.endpointWith(vni, ip), ip) ?? this.#known.nameOf(vni, ip);
  }

  handleChanges(changes: readonly StateChange[]): void {
    if (!changes.some(isEndpointChange)) return;
    const waitMs = Math.max(0, this.#restUntilMs - monotonicMs());
    this.#timer ??= setTimeout(() => this.#follow(), waitMs);
  }

  /** The names on the networks that this host holds the records of, or on one of them. */
  list(network?: string): Service[] {
    return this.#listed(network).flatMap(({ services }) => services);
  }

  /** The same for one name, with the connections from this host. */
  show(name: string, network?: string): Service[] {
    const connections = this.#options.dataplane.memberFlows();
    return this.#listed(network).flatMap(({ vni, services }) =>
      services
        .filter((service) => service.name === name.toLowerCase())
        .map((service) => withConnections(service, vni, connections)),
    );
  }

  findings(): Finding[] {
    const { view, networks } = this.#options;
    const sameNames = networks().flatMap(({ name, vni }) => sameNameFindings(name, view.winners(vni)));
    return [...servicesFindings(this.#all()), ...limited(sameNames)];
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

  close(): void {
    this.#stopLooking();
    clearTimeout(this.#timer);
  }

  #listed(network: string | undefined): { vni: number; services: Service[] }[] {
    const { view, networks, others, sharedPorts, nameOf } = this.#options;
    const only = network === undefined ? undefined : nameOf(network);
    const attached = new Set(networks().map(({ vni }) => vni));
    return [...networks(), ...others()]
      .filter(({ name }) => only === undefined || name === only)
      .map(({ name, vni }) => {
        const known = attached.has(vni) ? this.#known.of(vni) : new NetworkServices(vni, view).read();
        return { vni, services: listServices(name, view.winners(vni), known, sharedPorts(name)) };
      });
  }

  #follow(): void {
    const began = monotonicMs();
    this.#timer = undefined;
    this.#known.update();
    const now = monotonicMs();
    this.#restUntilMs = now + REST * (now - began);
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
