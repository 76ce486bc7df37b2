/**
 * Explains a port on which the receiver does not listen. The client may use a published port inside the
 * network, as `web:8080` for `-p 8080:80`, where only the container's own port works.
 */
import { parseMac } from '../../../proto/state/values/mac.ts';
import type { ForwardingView } from '../../../proto/view/forwarding.ts';
import { PROTOCOL_NUMBERS } from '../../platform/base/ip-protocols.ts';
import type { PortsFeature } from '../../overlay/ports/feature.ts';
import { labelOf } from './directory.ts';
import type { Directory, DirectoryOptions, Endpoint } from './directory.ts';
import { listenersOn } from './container-sockets.ts';
import type { ContainerPlace, Socket } from './container-sockets.ts';
import { listenerRemark } from './listeners.ts';
import type { Remark } from './listeners.ts';
import type { Connection, HopResult } from './schemas.ts';

export interface PortOptions
  extends Pick<DirectoryOptions, 'self' | 'endpoints'>, Pick<ContainerPlace, 'namespaces'> {
  readonly view: Pick<ForwardingView, 'endpointWith'>;
  readonly ports: Pick<PortsFeature, 'meshMappingsOf'>;
}

/** For a packet that a container of this host receives. Empty if nothing is known to be wrong. */
export async function portRemark(options: PortOptions, receiver: Endpoint, socket: Socket): Promise<Remark> {
  const name = labelOf(receiver);
  const isPaused = options.view.endpointWith(receiver.network.vni, socket.ip)?.role?.health === 'paused';
  if (isPaused)
    return {
      detail: `${name} is paused, so no program in it responds.`,
      fix: `Run "docker unpause ${name}" or "podman unpause ${name}" on ${receiver.host}.`,
    };

  const place = placeOf(options, receiver);
  const listener = await listenerRemark(() => listenersOn(place, socket), { name, ...socket });
  return followedBy(listener ?? {}, await publishedPortRemark(options, receiver, socket));
}

/** Replaces the fix of a denial by policy, because a rule for a published port would not help the client. */
export async function withPublishedPort(
  options: PortOptions,
  directory: Directory,
  result: HopResult,
  { to, protocol, port }: Connection,
): Promise<HopResult> {
  const { leg } = result;
  if (protocol === 'icmp' || (leg.cause !== 'policy-in' && leg.cause !== 'policy-out')) return result;

  const ip = directory.backendOf(to) ?? to;
  const [receiver] = directory.find(ip);
  const remark = receiver && (await publishedPortRemark(options, receiver, { ip, protocol, port }));
  return { ...result, leg: followedBy(leg, remark) };
}

async function publishedPortRemark(
  options: PortOptions,
  receiver: Endpoint,
  socket: Socket,
): Promise<Remark | undefined> {
  const own = containerPortFor(options, receiver, socket);
  if (own === undefined) return undefined;

  const listeners = await listenersOn(placeOf(options, receiver), socket);
  if (listeners !== undefined && listeners.length > 0) return undefined;

  return {
    detail: `${socket.port} is a published port, which leads from a host to port ${own} of ${labelOf(receiver)}.`,
    fix: `Inside the network, connect to port ${own}.`,
  };
}

/** Undefined unless the port is published for the receiver, and is no target of a published port itself. */
function containerPortFor(
  { ports, view }: PortOptions,
  receiver: Endpoint,
  socket: Socket,
): number | undefined {
  const { ip, protocol, port } = socket;
  const own = view.endpointWith(receiver.network.vni, ip)?.ports ?? [];
  const mesh = ports.meshMappingsOf(receiver.network.name, receiver.ips, protocol);
  const mappings = [
    ...own.filter((each) => each.protocol === PROTOCOL_NUMBERS[protocol]),
    ...mesh.map((each) => ({ ...each, count: 1 })),
  ];

  const covers = (first: number, count: number): boolean => first <= port && port < first + count;
  if (mappings.some((each) => covers(each.port, each.count))) return undefined;

  const mapping = mappings.find(({ hostPort, count }) => covers(hostPort, count));
  return mapping && mapping.port + port - mapping.hostPort;
}

/** The namespace and the process are known only for a container of this host. */
function placeOf(
  { self, endpoints, namespaces }: PortOptions,
  { host, network, mac }: Endpoint,
): ContainerPlace {
  const local = host === self ? endpoints.list() : [];
  const endpoint = local.findLast((each) => each.network === network.id && parseMac(each.mac) === mac);
  return { namespaces, netns: endpoint?.netns, pid: endpoint?.workload?.container?.pid };
}

/** Appends the remark's detail, and takes its fix. */
function followedBy<T extends Remark>(first: T, remark: Remark | undefined): T {
  if (remark === undefined) return first;
  return { ...first, ...remark, detail: [first.detail ?? [], remark.detail ?? []].flat().join(' ') };
}
