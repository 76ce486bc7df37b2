/**
 * Translates Docker's calls about endpoints into operations of the endpoint store.
 *
 * Each endpoint has a TAP whose descriptor overlayd keeps. The container's interface is that TAP, or an end
 * of a veth pair that is joined to it. Docker moves the interface into the container, and back to the host
 * (under its first name, down) when the container leaves. Docker repeats a call that got no response, so
 * every call may arrive twice.
 */
import { addressOf } from '../../../../proto/prefix.ts';
import { OverlaydError } from '../../../platform/base/errors.ts';
import { KeyedQueue } from '../../../platform/base/serial-queue.ts';
import { setting } from '../../../platform/base/setting.ts';
import { canonicalMac, ipFamily } from '../../../platform/config/address.ts';
import { RemoteInterfaces } from '../../../platform/io/netlink/remote-interfaces.ts';
import { openOnce } from '../../../platform/io/sockets/socket-source.ts';
import { containerInterfaceOf, macFor } from '../../../overlay/endpoints/endpoint.ts';
import { NETWORK_DENIED } from '../../../overlay/endpoints/losses.ts';
import type { Endpoint, PortRequest } from '../../../overlay/endpoints/endpoint.ts';
import type { AttachRequest } from '../../../overlay/endpoints/endpoints.ts';
import type { NetworkDefinition } from '../../../overlay/networks/interface.ts';
import { optionOf } from '../../../overlay/networks/options.ts';
import { DOCKER_DNS, RUNTIME } from '../runtime.ts';
import type { NetworkRecord } from './driver-store.ts';
import type { DriverDeps } from './deps.ts';
import { firstRoutes } from './first-routes.ts';
import { interfaceNaming } from './interface-name.ts';
import { JoiningContainers } from './joining-containers.ts';
import { setUpLikeDocker } from './new-interface.ts';
import { PortRequests } from './port-requests.ts';
import type { Resolver } from './resolver.ts';

/** A TAP is named with this prefix and the start of the endpoint's ID, within the limit of 15 characters. */
const IF_PREFIX = 'ovl';
const IF_ID_DIGITS = 12;
/** Docker's type for a route with a next hop. */
const NEXT_HOP = 0;

interface EndpointKey {
  readonly NetworkID: string;
  readonly EndpointID: string;
}

export class DockerEndpoints {
  readonly #deps: DriverDeps;
  readonly #resolver: Resolver;
  readonly #ports: PortRequests;
  readonly #joining: JoiningContainers;
  /** Serializes CreateEndpoint and DeleteEndpoint of an endpoint. */
  readonly #queue = new KeyedQueue();
  /** The Docker networks whose lost containers release addresses that later containers may have. */
  readonly #onceDenied = new Set<string>();

  constructor(deps: DriverDeps, resolver: Resolver) {
    this.#deps = deps;
    this.#resolver = resolver;
    this.#ports = new PortRequests(deps);
    this.#joining = new JoiningContainers(deps);
  }

  /** The driver's endpoints, or those on one Docker network. */
  list(network?: string): Endpoint[] {
    return this.#deps.endpoints
      .list()
      .filter(({ runtime, link }) => runtime === RUNTIME && link !== 'shared')
      .filter(({ runtimeNetwork }) => network === undefined || runtimeNetwork === network);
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
    return this.#queue.run(request.EndpointID, async () => {
      const { store, endpoints, rng } = this.#deps;
      const given = request.Interface.MacAddress === '' ? undefined : readMac(request.Interface.MacAddress);
      const answer = (mac: string): object => (given === undefined ? { Interface: { MacAddress: mac } } : {});
      const before = endpoints.get(request.EndpointID);
      if (before !== undefined) return answer((await endpoints.create(before)).mac);
      const definition = await this.#resolver.resolve(request.NetworkID);
      this.#checkLabelsAreReadable(definition);
      const ips = [request.Interface.Address, request.Interface.AddressIPv6].flatMap(
        (address) => addressOf(address) || [],
      );
      const mac = given ?? macFor(ips, rng.u32());
      await this.#makeRoom(request, ips);
      await endpoints.create({
        id: request.EndpointID,
        runtime: RUNTIME,
        network: definition.id,
        runtimeNetwork: request.NetworkID,
        link: { tap: `${IF_PREFIX}${request.EndpointID.slice(0, IF_ID_DIGITS)}` },
        ...interfaceNaming(request.Options),
        mac,
        ips,
        claimed: await this.#claimForeign(store.networks.get(request.NetworkID), definition, ips),
      });
      this.#joining.setOptions(request.EndpointID, request.Options);
      return answer(mac);
    });
  }

  async join(
    request: EndpointKey & { readonly SandboxKey: string; readonly Options: PortRequest },
  ): Promise<object> {
    const { store, endpoints, networks } = this.#deps;
    const endpoint = endpoints.known(request.EndpointID);
    const network = store.networks.get(endpoint.runtimeNetwork ?? '');
    const config = await this.#joining.admit(endpoint, request.SandboxKey, () =>
      endpoints.attach(endpoint.id, {
        netns: request.SandboxKey,
        networkName: network?.name,
        dns: DOCKER_DNS,
        gateways: gatewaysOn(network),
      }),
    );
    await this.#ports.join(endpoint.id, request.Options.ports);

    const { gateways } = config;
    const others = this.list().filter(({ id, netns }) => id !== endpoint.id && netns === request.SandboxKey);
    const attached = others.map((other) => other.network);
    return {
      InterfaceName: {
        SrcName: containerInterfaceOf(endpoint),
        DstPrefix: endpoint.interfacePrefix ?? 'eth',
        DstName: endpoint.wantedName,
      },
      Gateway: gateways[4] ?? '',
      GatewayIPv6: gateways[6] ?? '',
      StaticRoutes: firstRoutes(config, attached, networks).map(({ to, via }) => ({
        Destination: to,
        RouteType: NEXT_HOP,
        NextHop: via,
      })),
      // Otherwise Docker gives the container a second interface, on a bridge of its own.
      DisableGatewayService: true,
    };
  }

  async publish({ EndpointID, Options }: EndpointKey & { readonly Options: PortRequest }): Promise<object> {
    await this.#ports.publish(this.#deps.endpoints.known(EndpointID).id, Options);
    return {};
  }

  async revoke({ EndpointID }: EndpointKey): Promise<object> {
    await this.#ports.revoke(EndpointID);
    return {};
  }

  /** Also revokes the ports, because Docker's call for that may have been lost. */
  async leave(request: EndpointKey): Promise<object> {
    await this.revoke(request);
    await this.#deps.endpoints.detach(request.EndpointID);
    return {};
  }

  delete(request: EndpointKey): Promise<object> {
    return this.#queue.run(request.EndpointID, async () => {
      const { store, networks, endpoints } = this.#deps;
      this.#joining.setOptions(request.EndpointID);
      await this.revoke(request);
      const endpoint = endpoints.get(request.EndpointID);
      if (endpoint !== undefined) await this.discard(endpoint);
      if (endpoints.losses.get(request.EndpointID)?.cause === NETWORK_DENIED)
        this.#onceDenied.add(request.NetworkID);
      // The mirror, and not the user, disconnects the containers of a removed network.
      const overlay = store.networks.get(request.NetworkID)?.overlay;
      if (overlay === undefined || !networks.isGone(overlay.id)) endpoints.losses.delete(request.EndpointID);
      return {};
    });
  }

  /** The endpoint with this address on a Docker network. */
  withIp(network: string, ip: string): Endpoint | undefined {
    return this.list(network).find(({ ips }) => ips.includes(ip));
  }

  /**
   * Docker releases an address after it deleted the endpoint. So if an endpoint of an earlier run still has
   * the address, its deletion was lost, and it is removed. Returns false if an endpoint of this run has the
   * address; then the address was refused to the caller.
   */
  async giveUp(network: string, ip: string): Promise<boolean> {
    const endpoint = this.withIp(network, ip);
    if (endpoint === undefined) return true;
    if (endpoint.isRestored !== true || this.#onceDenied.has(network)) return false;
    await this.discard(endpoint);
    return true;
  }

  /** Removes an endpoint that Docker no longer has. */
  discard({ id, runtimeNetwork = '', ips }: Endpoint): Promise<void> {
    this.#deps.store.expectRelease(runtimeNetwork, ips);
    return this.#deps.endpoints.remove(id);
  }

  /** Reopens an endpoint's TAP after a restart or a failure. Rejects with OverlaydError. */
  async reopen(id: string): Promise<void> {
    const { endpoints } = this.#deps;
    const endpoint = endpoints.get(id);
    if (endpoint !== undefined && endpoint.isDetached !== true)
      await endpoints.reopen(id, await this.#overlayOf(endpoint));
  }

  /**
   * Gives a running container a new interface if its own was deleted. Returns false if it was not. Rejects
   * with OverlaydError.
   */
  async recreate(id: string): Promise<boolean> {
    const { store, endpoints, networks } = this.#deps;
    const endpoint = endpoints.get(id);
    if (endpoint?.netns === undefined || networks.isGone(endpoint.network)) return false;
    const config = await endpoints.configOf(
      endpoint,
      gatewaysOn(store.networks.get(endpoint.runtimeNetwork ?? '')),
    );
    const [netlink] = await openOnce(endpoint.netns, 'routes');
    const interfaces = new RemoteInterfaces(netlink, endpoint.netns);
    return endpoints
      .recreate(id, interfaces, (current) =>
        setUpLikeDocker(interfaces, current, networks.find(current.network), config),
      )
      .finally(() => interfaces.close());
  }

  /**
   * On a network with a policy mode, an endpoint is closed until the watcher has read its labels. Throws
   * OverlaydError.
   */
  #checkLabelsAreReadable(network: NetworkDefinition): void {
    const mode = optionOf(network, 'policy');
    if (mode === 'off' || this.#deps.docker !== undefined) return;
    throw new OverlaydError(
      'OVL_DOCKER_ABSENT',
      `network "${network.name}" has the policy mode ${mode}, but overlayd runs without Docker's API and cannot read the container's labels`,
      { hint: `Set ${setting('docker-socket')} to the path of Docker's socket, and restart overlayd.` },
    );
  }

  async #overlayOf({ network: overlay, runtimeNetwork: network = '' }: Endpoint): Promise<string> {
    const { networks, store } = this.#deps;
    if (networks.find(overlay) !== undefined || !store.networks.has(network)) return overlay;
    // An operator removed the network. Its containers stay disconnected until they are restarted.
    if (networks.isGone(overlay)) {
      throw new OverlaydError('OVL_NETWORK_GONE', "the container's network was removed", {
        hint: 'Start the container again, which also creates the network.',
      });
    }
    // The network's record may not have arrived yet; our own copy is sufficient.
    return (await this.#resolver.resolve(network)).id;
  }

  /**
   * Ensures that no other endpoint has these addresses, or the MAC that is derived from them. Rejects with
   * OverlaydError.
   */
  async #makeRoom({ NetworkID }: EndpointKey, ips: readonly string[]): Promise<void> {
    for (const ip of ips) {
      const other = this.withIp(NetworkID, ip);
      if (other === undefined) continue;
      // The address was released and allocated again, so the old endpoint's DeleteEndpoint was lost.
      if (other.claimed?.includes(ip) === true) {
        await this.discard(other);
        continue;
      }
      throw new OverlaydError('OVL_ADDRESS_TAKEN', `${ip} was taken by another container a moment ago`, {
        hint: 'Choose another address, or omit it to get a free one.',
      });
    }
  }

  /**
   * Claims in the cluster the addresses that another IPAM driver allocated, because that driver knows only
   * this host.
   */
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
}

function gatewaysOn(network: NetworkRecord | undefined): AttachRequest['gateways'] {
  if (network?.internal === true) return 'none';
  return network?.options.hostGateway === false ? 'not-host' : undefined;
}

function readMac(text: string): string {
  const mac = canonicalMac(text);
  if (mac !== undefined) return mac;
  throw new OverlaydError('OVL_DOCKER_MAC', `"${text}" is not a unicast MAC address`, {
    hint: 'Use an address such as 02:42:0a:2a:00:02.',
  });
}
