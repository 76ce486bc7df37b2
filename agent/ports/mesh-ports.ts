/**
 * Ports that answer on every host, and the containers behind each: a pure function of what all hosts know.
 *
 * A port belongs to one network. Two that have it come from hosts that did not see each other; then it is the older network's.
 */
import { PROTOCOL_NAMES } from '../base/ip-protocols.ts';
import type { PublishedPorts } from '../../proto/state/values/endpoint.ts';
import type { PublishedPort } from '../docker/driver/driver-store.ts';

export interface MeshEndpoint {
  readonly ips: readonly string[];
  /** By which services are published. */
  readonly names: readonly string[];
  readonly ports: readonly PublishedPorts[];
  readonly isServing: boolean;
  readonly isPaused?: true;
}

/** A port that all containers of a name share, whether or not they publish any. */
export interface ServicePort {
  readonly name: string;
  readonly protocol: MeshProtocol;
  readonly hostPort: number;
  /** Of the containers. */
  readonly port: number;
}

export interface MeshNetwork {
  /** All that it is known by. */
  readonly ids: ReadonlySet<string>;
  readonly name: string;
  /** In the data path. */
  readonly index: number;
  readonly families: readonly (4 | 6)[];
  readonly endpoints: readonly MeshEndpoint[];
  readonly services: readonly ServicePort[];
}

export interface MeshMember {
  readonly ip: string;
  readonly port: number;
  readonly isServing: boolean;
  readonly isPaused?: true;
}

export type MeshProtocol = 'tcp' | 'udp';

export interface MeshPort {
  readonly protocol: MeshProtocol;
  readonly hostPort: number;
  readonly network: MeshNetwork;
  /** By address and port. */
  readonly members: ReadonlyMap<string, MeshMember>;
  /** Names of other networks whose containers publish it, in vain. */
  readonly rivals: ReadonlySet<string>;
}

interface Growing extends MeshPort {
  readonly members: Map<string, MeshMember>;
  readonly rivals: Set<string>;
}

/** Of one host: each has a listener and a firewall rule. */
export const MESH_PORTS_MAX = 4_096;
/** Of all ports together, so that no host can keep the others busy. */
const MEMBERS_MAX = 65_536;

export const portKey = (protocol: string, hostPort: number): string => `${hostPort}/${protocol}`;

/** Whether all hosts open it; else it belongs to one host, or to one address of it. */
export function isShared({ protocol, hostIp }: Pick<PublishedPort, 'protocol' | 'hostIp'>): boolean {
  return protocol !== 'sctp' && hostIp === undefined;
}

/** By `portKey`. `networks`: older ones first. `omitted` receives the ports that exceed a limit. */
export function meshPorts(
  networks: readonly MeshNetwork[],
  omitted: Set<string> = new Set(),
): ReadonlyMap<string, MeshPort> {
  const table = new MeshTable(omitted);
  for (const network of networks) {
    const services = new Map<string, ServicePort[]>();
    for (const service of network.services) {
      table.open(network, service.protocol, service.hostPort);
      services.set(service.name, [...(services.get(service.name) ?? []), service]);
    }
    for (const endpoint of network.endpoints) {
      for (const { protocol, hostPort, port } of endpoint.names.flatMap((name) => services.get(name) ?? []))
        table.add(network, protocol, hostPort, port, endpoint);
      for (const range of endpoint.ports) table.addRange(network, range, endpoint);
    }
  }
  for (const { members } of table.ports.values()) fallBackToPaused(members);
  return table.ports;
}

/** As with services, paused containers get the connections of a port that no other container serves. */
function fallBackToPaused(members: Map<string, MeshMember>): void {
  if ([...members.values()].some(({ isServing }) => isServing)) return;
  for (const [key, member] of members) if (member.isPaused) members.set(key, { ...member, isServing: true });
}

class MeshTable {
  readonly ports = new Map<string, Growing>();
  readonly #omitted: Set<string>;
  #members = 0;

  constructor(omitted: Set<string>) {
    this.#omitted = omitted;
  }

  open(network: MeshNetwork, protocol: MeshProtocol, hostPort: number): Growing | undefined {
    const key = portKey(protocol, hostPort);
    const there = this.ports.get(key);
    if (there !== undefined) {
      if (there.network === network) return there;
      there.rivals.add(network.name);
      return undefined;
    }
    if (this.ports.size >= MESH_PORTS_MAX) {
      this.#omitted.add(key);
      return undefined;
    }
    const port = { protocol, hostPort, network, members: new Map(), rivals: new Set<string>() };
    this.ports.set(key, port);
    return port;
  }

  addRange(network: MeshNetwork, range: PublishedPorts, endpoint: MeshEndpoint): void {
    const protocol = (PROTOCOL_NAMES as Readonly<Record<number, PublishedPort['protocol']>>)[range.protocol];
    if (protocol === undefined || protocol === 'sctp' || range.hostIp !== undefined) return;
    let i = 0;
    for (; i < range.count && this.#members < MEMBERS_MAX; i++)
      this.add(network, protocol, range.hostPort + i, range.port + i, endpoint);
    if (i < range.count) this.#omitted.add(portKey(protocol, range.hostPort + i));
  }

  add(
    network: MeshNetwork,
    protocol: MeshProtocol,
    hostPort: number,
    port: number,
    { ips, isServing, isPaused }: MeshEndpoint,
  ): void {
    const members = this.open(network, protocol, hostPort)?.members;
    this.#members++;
    for (const ip of ips) {
      const key = `${ip} ${port}`;
      // A container on a host that is down may still be listed with an address that another one has taken over.
      if (members?.get(key)?.isServing !== true)
        members?.set(key, { ip, port, isServing, ...(isPaused && { isPaused }) });
    }
  }
}
