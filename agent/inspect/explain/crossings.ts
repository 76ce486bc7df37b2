/**
 * Describes how the first packet of a connection and its reply pass this host's kernel, for the tracer of
 * firewall rules. Each function returns an empty list if the kernel has no route for the packet.
 */
import { cidrContains } from '../../../proto/prefix.ts';
import { PROTOCOL_NUMBERS } from '../../platform/base/ip-protocols.ts';
import { ipFamily, ipKind } from '../../platform/config/address.ts';
import { HOST_LINK } from '../../platform/config/defaults.ts';
import { thisMachine } from '../../platform/config/underlay.ts';
import { interfaceIndex } from '../../platform/io/ifreq.ts';
import { linkName, readLinkAt } from '../../platform/io/netlink/links.ts';
import { lookUpRoute } from '../../platform/io/netlink/route-lookup.ts';
import { rtnetlink } from '../../platform/io/netlink/rtnetlink.ts';
import type { Opening } from '../../overlay/gateway/foreign/advice.ts';
import type { FirstPacket, Passage } from '../../overlay/gateway/foreign/chains.ts';
import type { Header, Probe } from '../../overlay/gateway/foreign/probe.ts';
import type { ExplainNetwork } from './networks.ts';
import type { Connection } from './schemas.ts';

export interface Crossing {
  readonly passage: Passage;
  readonly packet: FirstPacket;
  /** The fields of the reply that do not follow from `packet`. */
  readonly reply: Partial<Probe>;
  /** The hook at which another program may translate the packet. Absent if overlayd handles the port. */
  readonly natHook?: 'prerouting' | 'output' | undefined;
  /** What a fix must open, for a packet to a socket of this host. */
  readonly opening?: Opening | 'dns';
}

const LOOPBACK = 'lo';
const ICMP_NUMBERS = { 4: 1, 6: 58 } as const;

/** A container's packet to another machine. `natSource` is its source address after SNAT. */
export function outbound(connection: Connection, natSource = connection.from): Crossing[] {
  const { from, to } = connection;
  const via = interfaceIndex(HOST_LINK);
  const route = via === undefined ? undefined : lookUpRoute({ from, to, via });
  const link = route && readLinkAt(route.device);
  if (link === undefined || link.name === LOOPBACK) return [];

  const packet = { ...packetOf(connection, connection, HOST_LINK, link.name), toKind: link.kind };
  const reply = { beforeDnat: { source: to, destination: natSource } };
  return [{ passage: 'forward', packet, reply, natHook: 'prerouting' }];
}

/**
 * A packet to a container or a mesh port. `sent` is the client's connection, and `translated` the same after
 * DNAT and SNAT. `shown` is the backend that the firewall sees for a mesh port.
 */
export function inbound(
  sent: Connection,
  translated: Connection,
  shown?: Pick<Connection, 'to' | 'port'>,
): Crossing[] {
  const from = incomingInterface(sent);
  if (from === undefined) return [];

  const routed = { ...translated, from: sent.from };
  const packet = {
    ...packetOf(sent, { ...routed, ...shown }, from, HOST_LINK),
    ...(shown !== undefined && { beforeMeshTable: headerOf(routed) }),
    // The mesh table changes the destination without DNAT.
    connection: { isReply: false, isDnat: sent.to !== translated.to, originalPort: sent.port },
  };
  const reply = {
    from: HOST_LINK,
    beforeDnat: { source: translated.to, destination: translated.from },
    ...(shown !== undefined && { beforeMeshTable: { source: translated.to, destination: sent.from } }),
  };
  if (from !== LOOPBACK) return [{ passage: 'forward', packet, reply }];

  // After DNAT, the output chains still see the interface of the original destination.
  const to = packet.connection.isDnat ? LOOPBACK : HOST_LINK;
  const toHost = { ...reply, source: translated.to, isToHost: true };
  return [{ passage: 'output', packet: { ...packet, from: '', to }, reply: toHost }];
}

/** A packet for a socket of this host. A DNAT rule brings those for a gateway address to the host. */
export function toSocket(sent: Connection, networks: readonly ExplainNetwork[]): Crossing[] {
  const { from: client, protocol, port } = sent;
  const from = incomingInterface(sent);
  if (from === undefined) return [];

  const isGateway = networks.some(({ hostGateways }) => hostGateways.includes(sent.to));
  const to = (isGateway ? lookUpRoute({ to: sent.to })?.source : undefined) ?? sent.to;
  const packet = { ...packetOf(sent, { ...sent, to }, from, ''), isToHost: true };
  const reply = { isToHost: from === LOOPBACK, beforeDnat: { source: to, destination: client } };
  if (from === LOOPBACK)
    return [
      { passage: 'output', packet: { ...packet, from: '', to: LOOPBACK }, reply, natHook: 'output' },
      { passage: 'input', packet, reply },
    ];

  // The address of a container changes, so a fix admits its subnet.
  const subnets = networks.flatMap((network) => network.subnets);
  const source = subnets.find((subnet) => cidrContains(subnet, client)) ?? client;
  const crossing = { passage: 'input', packet, reply, natHook: 'prerouting' } as const;
  if (protocol === 'icmp') return [crossing];
  return [{ ...crossing, opening: { from, source, ports: [{ protocol, port }], fitsProfile: false } }];
}

/** A client's connection to the proxy of a published port, which no DNAT rule takes away. */
export function toProxy(sent: Connection, networks: readonly ExplainNetwork[]): Crossing[] {
  return toSocket(sent, networks).map((crossing) => ({ ...crossing, natHook: undefined }));
}

/** A container's DNS query to its gateway address, which DNAT brings to some port of overlayd. */
export function toResolver(sent: Connection): Crossing[] {
  const { destination: _, destinationPort: __, ...packet } = packetOf(sent, sent, HOST_LINK, '');
  const connection = { ...packet.connection, isDnat: true };
  const reply = { beforeDnat: { destination: sent.from } };
  return [{ passage: 'input', packet: { ...packet, connection, isToHost: true }, reply, opening: 'dns' }];
}

export function isOwnAddress(ip: string): boolean {
  return ipKind(ip) === 'loopback' || rtnetlink.localIps().includes(ip);
}

/** `seen` is the connection `sent` as the filter tables see it. `from` and `to` are the interfaces. */
function packetOf(sent: Connection, seen: Connection, from: string, to: string): FirstPacket {
  const family = ipFamily(seen.to);
  return {
    family,
    from,
    to,
    protocol: seen.protocol === 'icmp' ? ICMP_NUMBERS[family] : PROTOCOL_NUMBERS[seen.protocol],
    ...headerOf(seen),
    beforeDnat: headerOf(sent),
    connection: { isReply: false, isDnat: sent.to !== seen.to, originalPort: sent.port },
  };
}

function headerOf({ from, to, protocol, port }: Connection): Header {
  const addresses = { source: from, destination: to, isToHost: isOwnAddress(to) };
  return protocol === 'icmp' ? addresses : { ...addresses, destinationPort: port };
}

/** The interface of the route back to the client. Without a route, the one that has the destination. */
function incomingInterface({ from, to }: Connection): string | undefined {
  if (isOwnAddress(from)) return LOOPBACK;
  const device = lookUpRoute({ to: from })?.device;
  if (device !== undefined) return linkName(device);

  // An address can have a label such as "br0:1".
  return thisMachine
    .addresses()
    .find(({ ip }) => ip === to)
    ?.interfaceName.split(':')[0];
}
