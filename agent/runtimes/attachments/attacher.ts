/**
 * The steps that create and remove one attachment. The caller serializes the operations on each ID.
 *
 * Each step leaves a state that the next run can clean up after `kill -9`. Addresses without an endpoint are
 * released at the start. The endpoint is stored before its interface exists, and has the path of the
 * namespace before the interface moves there. The record comes last (records.ts).
 */
import { randomInt } from 'node:crypto';
import type { EndpointPolicy } from '../../../proto/policy/declared.ts';
import { addressOf } from '../../../proto/prefix.ts';
import { OverlaydError } from '../../platform/base/errors.ts';
import type { Log } from '../../platform/base/log.ts';
import { ipFamily } from '../../platform/config/address.ts';
import type { RemoteInterfaces } from '../../platform/io/netlink/remote-interfaces.ts';
import { removeSourceRules } from '../../platform/io/netlink/source-route.ts';
import { macFor } from '../../overlay/endpoints/endpoint.ts';
import type { Endpoint } from '../../overlay/endpoints/endpoint.ts';
import type { Endpoints } from '../../overlay/endpoints/endpoints.ts';
import { FIRST_SOURCE_TABLE } from '../../overlay/gateway/source-routing.ts';
import type { AddressPools } from '../../overlay/ipam/address-pools.ts';
import { subnetOf } from '../../overlay/networks/host-gateway.ts';
import type { NetworkDefinition, Networks } from '../../overlay/networks/interface.ts';
import { optionOf } from '../../overlay/networks/options.ts';
import { canBeMeshPort } from '../../overlay/ports/mesh-ports.ts';
import { wantedText } from '../../overlay/ports/wanted-text.ts';
import { bringLoopbackUp, checkNameIsFree, configureInterface } from './container-interface.ts';
import type { CallerFacts } from './interface.ts';
import { isUnusable, namespaceIdentity } from './namespaces.ts';
import type { AttachmentRecord } from './records.ts';
import { defaultName } from './request.ts';
import { RUNTIME, withNames, workloadOf } from './runtime.ts';
import type { AttachmentsRuntime } from './runtime.ts';
import type { AttachRequest, AttachmentPort } from './schemas.ts';

export interface AttacherOptions {
  readonly runtime: AttachmentsRuntime;
  readonly endpoints: Endpoints;
  readonly networks: Pick<Networks, 'find'>;
  readonly addresses: Pick<AddressPools, 'request' | 'release' | 'name'>;
  readonly log: Log;
}

/** A validated request with the values that follow from it. */
interface Plan {
  readonly id: string;
  readonly name: string;
  readonly request: AttachRequest;
  readonly network: NetworkDefinition;
  readonly policy: EndpointPolicy;
  readonly upstream: CallerFacts['upstream'];
  readonly project: CallerFacts['project'];
  readonly wantsVip: CallerFacts['wantsVip'];
}

export class Attacher {
  readonly #options: AttacherOptions;

  constructor(options: AttacherOptions) {
    this.#options = options;
  }

  /**
   * Implements `Attachments.add`. Rejects with OverlaydError, and then leaves nothing of the new attachment.
   */
  add(
    id: string,
    request: AttachRequest,
    network: NetworkDefinition,
    { isExclusive = false, policy: ready, upstream, project, wantsVip }: CallerFacts,
  ): Promise<AttachmentRecord> {
    const { runtime, endpoints, log } = this.#options;
    const { name = defaultName(request.container), service, allow, allowOut, groups } = request;
    const policy = withNames(ready ?? { allow, allowOut, groups }, { name, service });
    const plan = { id, request, network, name, policy, upstream, project, wantsVip };
    return runtime.namespaces.with(request.netns, async (interfaces) => {
      checkNameIsFree(interfaces, request, isExclusive ? undefined : endpoints.get(id));
      await this.remove(id);
      try {
        const record = await this.#attach(plan, interfaces);
        runtime.records.put(record);
        bringLoopbackUp(interfaces);
        return record;
      } catch (error) {
        await this.remove(id).catch((err: unknown) =>
          log.warn({ err, container: plan.name }, 'a failed attachment could not be removed; retrying'),
        );
        throw error;
      }
    });
  }

  /** Does nothing for an unknown ID. Rejects with OverlaydError. */
  async remove(id: string): Promise<void> {
    const { runtime, endpoints } = this.#options;
    // The endpoint of a disconnected container is removed before its record.
    const [endpoint, record] = [endpoints.get(id), runtime.records.get(id)];
    const netns = (endpoint ?? record)?.netns;
    const ips = endpoint?.ips ?? record?.addresses.map(({ cidr }) => addressOf(cidr)) ?? [];
    const published = endpoint === undefined ? record?.ports : endpoint.published;
    runtime.records.delete(id);
    if (netns !== undefined) await this.#removeRules(netns, ips);
    await endpoints.remove(id);
    if (published !== undefined) await this.#handOverPorts(netns);
  }

  /**
   * Unlike addresses and routes, routing rules outlive their interface. Never rejects, because the namespace
   * may be gone.
   */
  async #removeRules(netns: string, ips: readonly string[]): Promise<void> {
    const { runtime, log } = this.#options;
    try {
      await runtime.namespaces.with(netns, ({ netlink }) =>
        removeSourceRules(netlink, ips, FIRST_SOURCE_TABLE),
      );
    } catch (err) {
      if (!isUnusable(err))
        log.warn({ err, path: netns }, 'cannot remove the routing rules from a namespace');
    }
  }

  async #attach(plan: Plan, interfaces: RemoteInterfaces): Promise<AttachmentRecord> {
    const { endpoints } = this.#options;
    const { id, name, request, network } = plan;
    const { runtime, container, netns, aliases = [], service, health = 'running', ports = [] } = request;
    const cidrs = await this.#allocate(plan);
    const endpoint = await this.#createEndpoint(plan, cidrs.map(addressOf));
    const netnsIdentity = namespaceIdentity(netns, interfaces);
    const config = await endpoints.attach(id, { netns, netnsIdentity });
    const record: AttachmentRecord = {
      id,
      runtime,
      network: network.name,
      container,
      interface: request.interface,
      netns,
      name,
      aliases,
      service,
      ...(request.prefer && { prefer: request.prefer }),
      ...(plan.project && { project: plan.project }),
      ...(plan.wantsVip && { wantsVip: true }),
      health,
      mac: endpoint.mac,
      mtu: config.mtu ?? network.mtu,
      addresses: cidrs.map((cidr) => ({ cidr, gateway: config.gateways[ipFamily(addressOf(cidr))] })),
      routes: [...config.routes],
      dns: { servers: [...config.dnsServers] },
      ...(plan.upstream?.length && { upstream: [...plan.upstream] }),
      ports,
      ...(request.ignored && { ignored: request.ignored }),
    };
    configureInterface(interfaces, endpoint, record, { vni: network.vni, prefixes: config.prefixes });
    await this.#takeOverMeshPorts(record, plan.network);
    await this.#publish(record);
    await endpoints.update(id, { workload: workloadOf(record) });
    return record;
  }

  /**
   * Returns one address with its prefix length for each subnet. A container gets the address that its name
   * had before.
   */
  async #allocate({ name, network, request: { ips = [] } }: Plan): Promise<string[]> {
    const { addresses } = this.#options;
    const fixed = (family: 4 | 6): string | undefined => ips.find((ip) => ipFamily(ip) === family);
    const families = ([4, 6] as const).filter((family) => subnetOf(network, family) ?? fixed(family));
    const cidrs: string[] = [];
    try {
      // For a network without any subnet, the request for IPv4 fails with the explanation.
      for (const family of families.length > 0 ? families : ([4] as const)) {
        const address = fixed(family);
        const wanted = address === undefined ? { askers: [name] } : { address };
        cidrs.push(await addresses.request(network.id, { family, ...wanted }));
      }
    } catch (error) {
      await this.#release(network, cidrs);
      throw error;
    }
    addresses.name(
      network.id,
      cidrs.map((cidr) => ({ name, ip: addressOf(cidr) })),
    );
    return cidrs;
  }

  async #release(network: NetworkDefinition, ips: readonly string[]): Promise<void> {
    for (const ip of ips) await this.#options.addresses.release(network.id, ip);
  }

  /** The endpoint takes over the addresses. They are released if this rejects. */
  async #createEndpoint({ id, request, network, policy }: Plan, ips: readonly string[]): Promise<Endpoint> {
    const { endpoints } = this.#options;
    const mac = request.mac ?? macFor(ips, randomInt(2 ** 32));
    if (endpoints.list().some((other) => other.network === network.id && other.mac === mac)) {
      await this.#release(network, ips);
      const message = `MAC ${mac} is in use on network "${network.name}"`;
      throw new OverlaydError('OVL_ENDPOINT_EXISTS', message, { hint: 'Choose another MAC.' });
    }
    const link = { tap: `ovl${id.slice(0, 12)}` };
    return endpoints.create({
      id,
      runtime: RUNTIME,
      network: network.id,
      link,
      mac,
      ips,
      claimed: ips,
      hasGatewayDns: true,
      policy,
    });
  }

  /**
   * Podman repeats a container's ports for each of its networks, so those that another network publishes are
   * skipped.
   */
  async #publish({ id, netns, ports }: AttachmentRecord): Promise<void> {
    const { endpoints } = this.#options;
    const others = endpoints.list().filter((other) => other.netns === netns && other.id !== id);
    const taken = new Set(others.flatMap(({ published = [] }) => published.map(portKey)));
    const mappings = ports
      .filter((port) => !taken.has(portKey(port)))
      .map((port) => ({ ...port, hostPortEnd: port.hostPort }));
    if (mappings.length === 0) return;
    const portRequest = { ports: mappings, isForBothFamilies: true };
    await endpoints.update(id, { wantedPorts: wantedText(mappings), portRequest });
  }

  /**
   * Podman attaches a container's networks in any order. A mesh network takes the ports that it would have
   * got as the first one. If that fails, they return to the other network.
   */
  async #takeOverMeshPorts(record: AttachmentRecord, network: NetworkDefinition): Promise<void> {
    const { runtime, endpoints, log } = this.#options;
    if (!optionOf(network, 'mesh')) return;

    const wanted = new Set(record.ports.filter(canBeMeshPort).map(portKey));
    const holders = runtime.records.list().filter(({ id, netns }) => {
      const { published = [] } = endpoints.get(id) ?? {};
      return (
        netns === record.netns && !this.#isOnMesh(id) && published.some((port) => wanted.has(portKey(port)))
      );
    });
    if (holders.length === 0) return;

    for (const { id } of holders) await endpoints.update(id, { portRequest: { ports: [] } });
    await this.#publish(record).catch((err: unknown) =>
      log.warn({ err, container: record.name }, 'published ports could not become mesh ports'),
    );
    for (const holder of holders) await this.#publish(holder);
  }

  #isOnMesh(id: string): boolean {
    const { endpoints, networks } = this.#options;
    return optionOf(networks.find(endpoints.get(id)?.network ?? '') ?? {}, 'mesh');
  }

  /**
   * Publishes the ports of a removed attachment through another network of the same container. Never rejects.
   */
  async #handOverPorts(netns: string | undefined): Promise<void> {
    const { runtime, endpoints, log } = this.#options;
    const rank = ({ id }: AttachmentRecord): number => (this.#isOnMesh(id) ? 0 : 1);
    const records = runtime.records.list().filter((record) => record.netns === netns);
    for (const record of records.sort((a, b) => rank(a) - rank(b))) {
      if (!endpoints.isOpen(record.id) || endpoints.get(record.id)?.published !== undefined) continue;
      await this.#publish(record).catch((err: unknown) =>
        log.warn({ err, container: record.name }, 'published ports could not be moved to another network'),
      );
    }
  }
}

function portKey({ protocol, hostIp = '', hostPort, port }: AttachmentPort): string {
  return `${protocol} ${hostIp} ${hostPort} ${port}`;
}
