/**
 * Explains a port on which the receiver does not listen. The client may use a published port inside the
 * network, as `web:8080` for `-p 8080:80`, where only the container's own port works.
 */
import type { ForwardingView } from '../../../proto/view/forwarding.ts';
import { PROTOCOL_NUMBERS } from '../../platform/base/ip-protocols.ts';
import type { PortsFeature } from '../../overlay/ports/feature.ts';
import { labelOf } from './directory.ts';
import type { Directory, DirectoryOptions, Endpoint } from './directory.ts';
import { boundAddresses, listenerRemark } from './listeners.ts';
import type { Destination } from './listeners.ts';
import type { Connection, HopResult, Leg } from './schemas.ts';

interface Options extends Pick<DirectoryOptions, 'self' | 'endpoints'> {
  readonly view: Pick<ForwardingView, 'endpointWith'>;
  readonly ports: Pick<PortsFeature, 'meshMappingsOf'>;
}

type Remark = Pick<Leg, 'detail' | 'fix'>;
type Socket = Omit<Destination, 'name'>;

/** For a packet that a container of this host receives. Empty if nothing is known to be wrong. */
export function portRemark(options: Options, receiver: Endpoint, socket: Socket): Remark {
  const pid = pidOf(options, receiver);
  const listener = pid === undefined ? undefined : listenerRemark(pid, { name: receiver.name, ...socket });
  return followedBy(listener ?? {}, publishedPortRemark(options, receiver, socket));
}

/** Replaces the fix of a denial by policy, because a rule for a published port would not help the client. */
export function withPublishedPort(
  options: Options,
  directory: Directory,
  result: HopResult,
  { to, protocol, port }: Connection,
): HopResult {
  const { leg } = result;
  if (protocol === 'icmp' || (leg.cause !== 'policy-in' && leg.cause !== 'policy-out')) return result;

  const ip = directory.backendOf(to) ?? to;
  const [receiver] = directory.find(ip);
  const remark = receiver && publishedPortRemark(options, receiver, { ip, protocol, port });
  return { ...result, leg: followedBy(leg, remark) };
}

function publishedPortRemark(options: Options, receiver: Endpoint, socket: Socket): Remark | undefined {
  const own = containerPortFor(options, receiver, socket);
  if (own === undefined) return undefined;

  const pid = pidOf(options, receiver);
  const bound = pid === undefined ? undefined : boundAddresses(pid, { name: receiver.name, ...socket });
  if (bound !== undefined && bound.length > 0) return undefined;

  return {
    detail: `${socket.port} is a published port, which leads from a host to port ${own} of ${labelOf(receiver)}.`,
    fix: `Inside the network, connect to port ${own}.`,
  };
}

/** Undefined unless the port is published for the receiver, and is no target of a published port itself. */
function containerPortFor({ ports, view }: Options, receiver: Endpoint, socket: Socket): number | undefined {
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

/** Known only for a container of this host, and only if its runtime reports it. */
function pidOf({ self, endpoints }: Options, { host, name }: Endpoint): number | undefined {
  const endpoint = endpoints.list().find(({ workload }) => workload?.name === name);
  return host === self ? endpoint?.workload?.container?.pid : undefined;
}

/** Appends the remark's detail, and takes its fix. */
function followedBy<T extends Remark>(first: T, remark: Remark | undefined): T {
  if (remark === undefined) return first;
  return { ...first, ...remark, detail: [first.detail ?? [], remark.detail ?? []].flat().join(' ') };
}
