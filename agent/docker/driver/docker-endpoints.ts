/**
 * Docker's network driver: endpoints of containers.
 *
 * Each endpoint is a TAP. overlayd keeps the descriptor. Docker moves the interface into the container, and back to the
 * host (under its first name, down) when the container leaves. Docker repeats a call without an answer, so every call
 * may arrive twice. An endpoint is saved before its TAP is created, so that nothing is forgotten after a crash.
 */
import { canonicalMac, ipFamily } from '../../config/address.ts';
import { OverlaydError } from '../../base/errors.ts';
import { gatewayFor } from '../../networks/host-gateway.ts';
import type { NetworkDefinition } from '../../networks/interface.ts';
import { specOf } from './driver-store.ts';
import type { EndpointRecord, NetworkRecord } from './driver-store.ts';
import type { DriverDeps } from './deps.ts';
import { interfacePrefix } from './interface-prefix.ts';
import type { Resolver } from './resolver.ts';
import { hasServicePrefix, serviceRoutes } from './service-routes.ts';
import { addressOf } from './subnets.ts';

/** Interface names have 15 characters. */
const IF_PREFIX = 'ovl';
const IF_ID_DIGITS = 12;

interface EndpointKey {
  readonly NetworkID: string;
  readonly EndpointID: string;
}

export class DockerEndpoints {
  readonly #deps: DriverDeps;
  readonly #resolver: Resolver;
  /** Serializes CreateEndpoint and DeleteEndpoint of an endpoint. */
  readonly #busy = new Map<string, Promise<unknown>>();

  constructor(deps: DriverDeps, resolver: Resolver) {
    this.#deps = deps;
    this.#resolver = resolver;
  }

  /** A call for this endpoint is in progress. */
  isBusy(endpoint: string): boolean {
    return this.#busy.has(endpoint);
  }

  create(
    request: EndpointKey & {
      readonly Interface: {
        readonly Address: string;
        readonly AddressIPv6: string;
        readonly MacAddress: string;
      };
      readonly Options: Readonly<Record<string, unknown>>;
    },
  ): Promise<object> {
    return this.#inTurn(request.EndpointID, async () => {
      const { store, networks, rng, now } = this.#deps;
      const given = request.Interface.MacAddress === '' ? undefined : readMac(request.Interface.MacAddress);
      const answer = (mac: string): object => (given === undefined ? { Interface: { MacAddress: mac } } : {});
      const before = store.endpoints.get(request.EndpointID);
      if (before !== undefined) {
        await networks.addEndpoint(specOf(before));
        return answer(before.mac);
      }
      const definition = await this.#resolver.resolve(request.NetworkID);
      const ips = [request.Interface.Address, request.Interface.AddressIPv6].flatMap(
        (address) => addressOf(address) || [],
      );
      const mac = given ?? macFor(ips, rng.u32());
      await this.#makeRoom(request, ips);
      const claimed = await this.#claimForeign(store.networks.get(request.NetworkID), definition, ips);
      const prefix = interfacePrefix(request.Options, this.#deps.log);
      const endpoint: EndpointRecord = {
        id: request.EndpointID,
        network: request.NetworkID,
        overlay: definition.id,
        ifName: `${IF_PREFIX}${request.EndpointID.slice(0, IF_ID_DIGITS)}`,
        mac,
        ips,
        claimed,
        ...(prefix !== undefined && { prefix }),
        sinceMs: now(),
      };
      try {
        store.putEndpoint(endpoint);
        await networks.addEndpoint(specOf(endpoint));
      } catch (error) {
        await this.#releaseClaims(endpoint);
        store.deleteEndpoint(endpoint.id);
        throw error;
      }
      return answer(mac);
    });
  }

  async join(request: EndpointKey & { readonly SandboxKey: string }): Promise<object> {
    const { store, networks } = this.#deps;
    const { isLeft: _, servicesVni: _vni, ...known } = this.#known(request);
    const definition = networks.find(known.overlay);
    const { SandboxKey: sandbox, EndpointID: id } = request;
    const others = [...store.endpoints.values()].filter((each) => each.id !== id);
    const hasServices = definition !== undefined && !hasServicePrefix(others, sandbox, definition.vni);
    const endpoint = { ...known, sandbox, ...(hasServices && { servicesVni: definition.vni }) };
    store.putEndpoint(endpoint);
    if (definition !== undefined) {
      const name = store.networks.get(endpoint.network)?.name ?? definition.name;
      await this.#deps.onJoin?.(sandbox, { overlay: definition.name, name, endpoint: id });
    }
    const record = store.networks.get(endpoint.network);
    const isInternal = definition?.internal === true || record?.internal === true;
    const exits =
      isInternal || record?.options.hostGateway === false ? [] : await this.#deps.exitsOf(endpoint.overlay);
    const gateway = (family: 4 | 6): string => {
      const isThere = endpoint.ips.some((ip) => ipFamily(ip) === family);
      if (!isThere || isInternal || definition === undefined) return '';
      return gatewayFor(definition, family, exits) ?? '';
    };
    return {
      InterfaceName: { SrcName: endpoint.ifName, DstPrefix: endpoint.prefix ?? 'eth' },
      Gateway: gateway(4),
      GatewayIPv6: gateway(6),
      StaticRoutes: serviceRoutes(endpoint),
      // Otherwise Docker gives the container a second interface, on a bridge of its own.
      DisableGatewayService: true,
    };
  }

  leave(request: EndpointKey): object {
    const { store } = this.#deps;
    const endpoint = store.endpoints.get(request.EndpointID);
    if (endpoint?.sandbox === undefined) return {};
    const { sandbox: _, ...rest } = endpoint;
    store.putEndpoint({ ...rest, isLeft: true });
    return {};
  }

  delete(request: EndpointKey): Promise<object> {
    return this.#inTurn(request.EndpointID, async () => {
      const endpoint = this.#deps.store.endpoints.get(request.EndpointID);
      if (endpoint !== undefined) await this.#remove(endpoint);
      return {};
    });
  }

  /** The endpoint of a Docker network with this address. */
  withIp(network: string, ip: string): EndpointRecord | undefined {
    return [...this.#deps.store.endpoints.values()].find(
      (endpoint) => endpoint.network === network && endpoint.ips.includes(ip),
    );
  }

  /**
   * Docker releases an address after it deleted the endpoint. So if an endpoint of an earlier run still has the
   * address, its deletion was lost, and it is removed. Returns false if an endpoint of this run has the address; then
   * the address was refused to the caller.
   */
  async giveUp(network: string, ip: string): Promise<boolean> {
    const endpoint = this.withIp(network, ip);
    if (endpoint === undefined) return true;
    if (!this.#deps.store.isInherited(endpoint)) return false;
    await this.discard(endpoint);
    return true;
  }

  /** Removes an endpoint that Docker no longer has. */
  discard(endpoint: EndpointRecord): Promise<void> {
    return this.#inTurn(endpoint.id, () => this.#remove(endpoint));
  }

  /**
   * Reopens an endpoint's TAP after a restart or a failure. Meanwhile the endpoint may have been deleted, or its
   * container may have left. Throws OverlaydError.
   */
  reopen(id: string): Promise<void> {
    return this.#inTurn(id, async () => {
      const { store, networks } = this.#deps;
      const before = store.endpoints.get(id);
      if (before === undefined || before.isLeft === true) return;
      const overlay = await this.#overlayOf(before);
      // Join and Leave are not serialized.
      const now = store.endpoints.get(id);
      if (now === undefined || now.isLeft === true) return;
      const endpoint = { ...now, overlay };
      if (overlay !== now.overlay) store.putEndpoint(endpoint);
      const spec = specOf(endpoint);
      try {
        await networks.addEndpoint(spec);
      } catch (error) {
        if ((await this.#deps.recoverTap?.(spec)) !== true) throw error;
        await networks.addEndpoint(spec);
      }
    });
  }

  async #overlayOf({ overlay, network }: EndpointRecord): Promise<string> {
    const { networks, store } = this.#deps;
    if (networks.find(overlay) !== undefined || !store.networks.has(network)) return overlay;
    // At an operator's request. Containers stay disconnected until they are restarted.
    if (networks.isGone(overlay)) {
      throw new OverlaydError('OVL_NETWORK_GONE', "the container's network was removed", {
        hint: 'Start the container again, which also creates the network.',
      });
    }
    // The network's record may not have arrived yet; our own copy is sufficient.
    return (await this.#resolver.resolve(network)).id;
  }

  /** No two endpoints have the same address, nor the same MAC, which is derived from it. */
  async #makeRoom({ NetworkID }: EndpointKey, ips: readonly string[]): Promise<void> {
    for (const ip of ips) {
      const other = this.withIp(NetworkID, ip);
      if (other === undefined) continue;
      // The address was released and allocated again, so the old endpoint's DeleteEndpoint was lost.
      if (other.claimed.includes(ip)) {
        await this.discard(other);
        continue;
      }
      throw new OverlaydError('OVL_ADDRESS_TAKEN', `${ip} was taken by another container a moment ago`, {
        hint: 'Choose another address, or omit it to get a free one.',
      });
    }
  }

  /** Another IPAM driver allocated these and knows this host only, so we must claim them in the cluster. */
  async #claimForeign(
    network: NetworkRecord | undefined,
    definition: NetworkDefinition,
    ips: readonly string[],
  ): Promise<string[]> {
    const claimed: string[] = [];
    try {
      for (const ip of ips) {
        const family = ipFamily(ip);
        if ((family === 4 ? network?.plan4 : network?.plan6)?.isOurs !== false) continue;
        await this.#deps.addresses.request(definition.id, { address: ip, family, purpose: 'endpoint' });
        claimed.push(ip);
      }
      return claimed;
    } catch (error) {
      for (const ip of claimed) await this.#deps.addresses.release(definition.id, ip);
      throw new OverlaydError(
        'OVL_DOCKER_IPAM',
        `Docker's default IPAM driver chose an address that this host cannot assign: ${(error as Error).message}`,
        { hint: 'Create the network with "--ipam-driver overlayd".', cause: error },
      );
    }
  }

  async #remove(endpoint: EndpointRecord): Promise<void> {
    await this.#deps.onLeft?.(endpoint.ips);
    await this.#deps.networks.removeEndpoint(endpoint.id);
    await this.#releaseClaims(endpoint);
    this.#deps.store.deleteEndpoint(endpoint.id);
  }

  async #releaseClaims(endpoint: EndpointRecord): Promise<void> {
    for (const ip of endpoint.claimed) await this.#deps.addresses.release(endpoint.overlay, ip);
  }

  #known({ EndpointID: id }: EndpointKey): EndpointRecord {
    const endpoint = this.#deps.store.endpoints.get(id);
    if (endpoint !== undefined) return endpoint;
    throw new OverlaydError('OVL_DOCKER_ENDPOINT', `endpoint ${id.slice(0, 12)} is not known to overlayd`, {
      hint: 'Start the container again.',
    });
  }

  async #inTurn<T>(id: string, work: () => Promise<T>): Promise<T> {
    const done = (this.#busy.get(id) ?? Promise.resolve()).catch(() => undefined).then(work);
    this.#busy.set(id, done);
    try {
      return await done;
    } finally {
      if (this.#busy.get(id) === done) this.#busy.delete(id);
    }
  }
}

/** Like Docker's: 02:42 and the IPv4 address, which is unique in the network; random without IPv4. */
export function macFor(ips: readonly string[], random: number): string {
  const ipv4 = ips.find((ip) => ipFamily(ip) === 4);
  const bytes =
    ipv4 === undefined
      ? [random >>> 24, (random >>> 16) & 0xff, (random >>> 8) & 0xff, random & 0xff]
      : ipv4.split('.').map(Number);
  const prefix = ipv4 === undefined ? [0x02, 0x66] : [0x02, 0x42];
  return [...prefix, ...bytes].map((byte) => byte.toString(16).padStart(2, '0')).join(':');
}

function readMac(text: string): string {
  const mac = canonicalMac(text);
  if (mac !== undefined) return mac;
  throw new OverlaydError('OVL_DOCKER_MAC', `"${text}" is not a unicast MAC address`, {
    hint: 'Use an address such as 02:42:0a:2a:00:02.',
  });
}
