/** Finds containers and services by name or address in this host's view of the cluster. */
import { toHex } from '../../../proto/bytes.ts';
import { endpointAddresses } from '../../../proto/names/endpoint-addresses.ts';
import type { NamedNetwork } from '../../../proto/names/lookup.ts';
import { backendsOf } from '../../../proto/services/backends.ts';
import { identify } from '../../../proto/services/containers.ts';
import type { Service } from '../../../proto/services/services.ts';
import { TABLE } from '../../../proto/state/interface.ts';
import type { State } from '../../../proto/state/replica/state.ts';
import { decodeEndpoint } from '../../../proto/state/values/endpoint.ts';
import { macOfKeyHex, parseMac } from '../../../proto/state/values/mac.ts';
import type { ForwardingView } from '../../../proto/view/forwarding.ts';
import { canonicalIp } from '../../platform/config/address.ts';
import type { Dataplane } from '../../datapath/dataplane/dataplane.ts';
import type { EndpointSource } from '../../overlay/endpoints/endpoint.ts';
import type { Links } from '../../overlay/endpoints/links.ts';
import type { NamesFeature } from '../../overlay/names/feature.ts';
import type { ChosenView } from '../../overlay/services/chosen-view.ts';
import type { ServicesFeature } from '../../overlay/services/feature.ts';
import type { ExplainNetwork } from './networks.ts';

export interface DirectoryOptions {
  readonly self: string;
  readonly dataplane: Pick<Dataplane, 'fdb' | 'taps'>;
  readonly view: Pick<ForwardingView, 'endpoints'>;
  readonly chosen: Pick<ChosenView, 'named' | 'endpointWith'>;
  readonly services: Pick<ServicesFeature, 'of' | 'nameOf'>;
  readonly state: Pick<State, 'hiddenRecords' | 'rights'>;
  readonly endpoints: Pick<EndpointSource, 'list'>;
  readonly endpointLinks: Pick<Links, 'listOpen'>;
  readonly names: Pick<NamesFeature, 'networksOf'>;
  readonly networks: () => readonly ExplainNetwork[];
}

/** One interface of a container. */
export interface Endpoint {
  readonly network: ExplainNetwork;
  readonly host: string;
  readonly mac: number;
  readonly ips: readonly string[];
  /** The container's name, or an empty string if it is unknown. */
  readonly name: string;
  /**
   * Set only for endpoints from expired records. The forwarding view resolves the aliases of all other
   * endpoints.
   */
  readonly aliases?: readonly string[];
  /** The container runs on this host, but overlayd has lost its interface. */
  readonly isLost: boolean;
}

export function labelOf({ name, ips }: Pick<Endpoint, 'name' | 'ips'>): string {
  return name || ips[0] || 'a container';
}

/** A snapshot of the known endpoints, taken for one request. */
export class Directory {
  readonly networks: readonly ExplainNetwork[];
  readonly #options: DirectoryOptions;
  /** The switch port of each local container that has its own TAP, by endpoint id. */
  readonly #ports = new Map<string, { readonly port: number; readonly mac: number; readonly vni: number }>();
  /** All known endpoints, except those of hosts whose records have expired. */
  readonly #endpoints: readonly Endpoint[];

  constructor(options: DirectoryOptions) {
    const { endpointLinks, view } = options;
    this.#options = options;
    this.networks = options.networks();
    for (const { endpoint, port, mac, network } of endpointLinks.listOpen())
      this.#ports.set(endpoint.id, { port, mac, vni: network.vni });
    const announced = this.#knownNetworks().flatMap((network) =>
      Array.from(view.endpoints(network.vni), ({ owner, mac, ips, name }) => ({
        network,
        host: owner,
        mac,
        ips,
        name,
        isLost: false,
      })),
    );
    const lost = this.#lostEndpoints();
    this.#endpoints = [
      ...lost,
      ...announced.filter(
        ({ network, mac }) => !lost.some((each) => each.network === network && each.mac === mac),
      ),
    ];
  }

  /**
   * Returns the interfaces of a container. If the name is used on several hosts, the container on this host
   * is preferred.
   */
  find(nameOrIp: string): readonly Endpoint[] {
    const found = this.#endpoints.filter(matching(nameOrIp));
    const own = found.filter(({ host }) => host === this.#options.self);
    return own.length > 0 ? own : found;
  }

  containerNames(): { readonly name: string; readonly network: string }[] {
    return this.#endpoints.flatMap(({ name, network }) =>
      name === '' ? [] : { name, network: network.name },
    );
  }

  /** Finds a container in the expired records of a host that has been down for a while or is revoked. */
  findExpired(nameOrIp: string): Endpoint | undefined {
    const expired = this.#knownNetworks().flatMap((network) => this.#expiredOn(network));
    return (
      expired.find(matching(nameOrIp)) ??
      expired.find(({ aliases }) => aliases?.includes(nameOrIp.toLowerCase()))
    );
  }

  withMac(vni: number, mac: number): Endpoint | undefined {
    return this.#endpoints.find((endpoint) => endpoint.network.vni === vni && endpoint.mac === mac);
  }

  /** Returns the switch port that a local container is attached to. */
  portOf({ network, mac }: Endpoint): number | undefined {
    const { dataplane } = this.#options;
    const own = [...this.#ports.values()].find((each) => each.vni === network.vni && each.mac === mac);
    const learnt = (): number | undefined =>
      dataplane.fdb().find((row) => row.local && row.mac === mac && row.network === network.index)
        ?.destination;
    return own?.port ?? learnt() ?? [...dataplane.taps].find(([, { name }]) => name === network.tap)?.[0];
  }

  /** The networks on which the resolver looks up names for a local container, in search order. */
  searchedBy({ network, mac }: Endpoint): NamedNetwork[] {
    const { endpoints, names } = this.#options;
    const own = endpoints.list().find((each) => each.network === network.id && parseMac(each.mac) === mac);
    return own === undefined ? [] : names.networksOf(own);
  }

  /** Resolves a container name, service name or alias on a network. */
  addressesOf(name: string, network: ExplainNetwork): readonly string[] {
    if (network.index === undefined) return [];
    const wanted = name.toLowerCase();
    const service = this.#services(network).get(wanted);
    if (service === undefined)
      return endpointAddresses(this.#options.chosen.named(network.vni, wanted)) ?? [];
    const backend = service.backends.find(({ state }) => state !== 'gone') ?? service.backends[0];
    return service.addresses.length > 0 ? service.addresses : (backend?.addresses ?? []);
  }

  /**
   * The address of a backend, if the name or address is that of a service or an alias. A backend that is up
   * is preferred.
   */
  backendOf(nameOrIp: string): string | undefined {
    for (const network of this.#knownNetworks()) {
      const { backends = [] } =
        this.#services(network).get(nameOrIp.toLowerCase()) ?? this.serviceAt(nameOrIp, network) ?? {};
      const backend = backends.find(({ state }) => state !== 'gone') ?? backends[0];
      const [address] = backend?.addresses ?? this.addressesOf(nameOrIp, network);
      if (address !== undefined) return address;
    }
    return undefined;
  }

  /** The name that a virtual IP leads to, which may have fewer than two containers by now. */
  serviceAt(ip: string, { vni }: ExplainNetwork): Pick<Service, 'name' | 'backends'> | undefined {
    const { services, chosen } = this.#options;
    const name = services.nameOf(vni, ip);
    return name === undefined ? undefined : { name, backends: backendsOf(chosen.named(vni, name)) };
  }

  /** The service with only those backends that a local container reaches. */
  reachedBy(
    { network: { vni }, ips: [ip = ''] }: Pick<Endpoint, 'network' | 'ips'>,
    service: Pick<Service, 'name'>,
  ): Pick<Service, 'name' | 'backends'> {
    const { chosen } = this.#options;
    const sender = chosen.endpointWith(vni, ip);
    return {
      ...service,
      backends: backendsOf(chosen.named(vni, service.name, sender && identify(sender).project)),
    };
  }

  #services({ vni }: ExplainNetwork): ReadonlyMap<string, Service> {
    return this.#options.services.of(vni);
  }

  #knownNetworks(): ExplainNetwork[] {
    return this.networks.filter(({ index }) => index !== undefined);
  }

  #lostEndpoints(): Endpoint[] {
    const { endpoints, self: host } = this.#options;
    return endpoints.list().flatMap(({ id, network: networkId, link, mac, ips, workload }) => {
      const network = this.networks.find((each) => each.id === networkId);
      if (network === undefined || link === 'shared' || this.#ports.has(id)) return [];
      return { network, host, mac: parseMac(mac), ips, name: workload?.name ?? '', isLost: true };
    });
  }

  #expiredOn(network: ExplainNetwork): Endpoint[] {
    const endpoints: Endpoint[] = [];
    for (const { owner: host, key, value } of this.#options.state.hiddenRecords(
      network.vni,
      TABLE.endpoint,
    )) {
      try {
        const { name, aliases = [], ips } = decodeEndpoint(value);
        endpoints.push({
          network,
          host,
          mac: macOfKeyHex(toHex(key)) ?? 0,
          ips,
          name,
          aliases,
          isLost: false,
        });
      } catch {
        // Skip a malformed record. The forwarding view already counted it before it expired.
      }
    }
    return endpoints;
  }
}

function matching(nameOrIp: string): (endpoint: Endpoint) => boolean {
  const ip = canonicalIp(nameOrIp);
  const wanted = nameOrIp.toLowerCase();
  return ({ name, ips }) =>
    ip === undefined ? name !== '' && name.toLowerCase() === wanted : ips.includes(ip);
}
