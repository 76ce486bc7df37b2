/**
 * The DNAT targets of mesh ports. The firewall rules and the proxy send all mesh ports to one virtual IP per
 * address family, with the port unchanged, and the packet core picks the backend.
 *
 * The list of open mesh ports is saved, so that their rules and connections survive a restart of the daemon,
 * before the records of other hosts have arrived.
 */
import { z } from 'zod';
import { addressOf } from '../../../proto/prefix.ts';
import { ipFamily } from '../../platform/config/address.ts';
import type { ShownPorts } from '../gateway/mesh-table.ts';
import type { PublishedPort } from '../endpoints/endpoint.ts';
import { hostLinkRoutes } from '../networks/subnets/local-routes.ts';
import { listUnder } from '../../platform/store/state-file.ts';
import type { StateFormat } from '../../platform/store/state-file.ts';
import { MESH_PORTS_MAX, familiesOf, portKey } from './mesh-ports.ts';
import type { MeshPort } from './mesh-ports.ts';
import type { Address } from './proxy/proxy.ts';

/** The virtual IPs of all mesh ports. They belong to no network and never leave this host. */
export const MESH_IPS = { 4: '240.0.0.1', 6: 'fd8e:6f76:6c64::f001' } as const;

/** Whether connections can enter the cluster through a mesh port of this host. */
export function hasMeshRoute(): boolean {
  return hostLinkRoutes().some((route) => Object.values(MESH_IPS).some((ip) => route.startsWith(`${ip}/`)));
}

/** The addresses of a container, or the mesh virtual IPs, with the host ports that are forwarded to them. */
export interface DnatTarget {
  readonly id: string;
  /** The adapter of the container's endpoint. */
  readonly runtime?: string;
  readonly ips: readonly string[];
  readonly published: readonly PublishedPort[];
  readonly redirects?: readonly Redirect[];
}

/** Sends the loopback clients of a port that the runtime has bound to a proxy listener on another port. */
export interface Redirect {
  readonly published: PublishedPort;
  readonly to: Address;
}

/** Marks the ports of the target that a runtime on this host has bound for one of its containers. */
export function withHeldPorts(target: DnatTarget, held: readonly PublishedPort[]): DnatTarget {
  const keys = new Set(held.map(({ protocol, hostPort }) => portKey(protocol, hostPort)));
  const published = target.published.map((port) =>
    keys.has(portKey(port.protocol, port.hostPort)) ? { ...port, isHeld: true } : port,
  );
  return { ...target, published };
}

const portSchema = z.object({
  protocol: z.enum(['tcp', 'udp']),
  hostPort: z.int().min(1).max(65_535),
  families: z.array(z.union([z.literal(4), z.literal(6)])).max(2),
  /** The backend that the firewall sees in each family. A stored port may lack it. */
  shown: z
    .array(z.object({ ip: z.union([z.ipv4(), z.ipv6()]), port: z.int().min(0).max(65_535) }))
    .max(2)
    .exactOptional(),
});
export type OpenMeshPort = z.infer<typeof portSchema>;

/** A mesh port is open for each address family in which its network has a subnet. */
export function openMeshPort(meshPort: MeshPort): OpenMeshPort {
  const { protocol, hostPort, network } = meshPort;
  const shown = network.subnets.map((subnet) => shownBackend(meshPort, subnet));
  return { protocol, hostPort, families: familiesOf(network), shown };
}

/**
 * Prefers a container of this host, which a tool such as ufw-docker can look up here. A port without backends
 * shows the subnet's own address, so that the firewall is in force before the first backend is.
 */
function shownBackend({ backends, port }: MeshPort, subnet: string): Address {
  const ip = addressOf(subnet);
  const all = [...backends.values()].filter((backend) => ipFamily(backend.ip) === ipFamily(ip));
  const backend = all.find(({ isLocal }) => isLocal) ?? all[0] ?? { ip, port };
  return { ip: backend.ip, port: backend.port };
}

export function shownPorts(family: 4 | 6, open: Iterable<OpenMeshPort>): ShownPorts {
  const ports = [...open].flatMap(({ protocol, hostPort, shown = [] }) =>
    shown.flatMap((backend) => (ipFamily(backend.ip) === family ? { protocol, hostPort, ...backend } : [])),
  );
  return { virtualIp: MESH_IPS[family], ports };
}

/**
 * Groups the ports into one target per combination of address families. Port 0 means that DNAT keeps the
 * port.
 */
export function meshTargets(ports: Iterable<OpenMeshPort>): DnatTarget[] {
  const targets = new Map<string, DnatTarget & { readonly published: PublishedPort[] }>();
  for (const { protocol, hostPort, families } of ports) {
    const id = `mesh ${families.join(' ')}`;
    const target = targets.get(id) ?? { id, ips: families.map((family) => MESH_IPS[family]), published: [] };
    target.published.push({ protocol, hostPort, port: 0 });
    targets.set(id, target);
  }
  return [...targets.values()];
}

export const MESH_FILE: StateFormat<readonly OpenMeshPort[]> = {
  name: 'mesh-ports.json',
  subject: 'the list of mesh ports',
  ...listUnder('ports', z.array(portSchema).max(MESH_PORTS_MAX)),
  writing: 'best-effort',
  ifDamaged: 'ignore',
};
