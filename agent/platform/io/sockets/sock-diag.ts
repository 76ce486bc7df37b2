/** Lists the sockets that accept new clients, and reads and resets TCP connections, with sock_diag(7). */
import { viewOf } from '../../../../proto/bytes.ts';
import { PROTOCOL_NUMBERS } from '../../base/ip-protocols.ts';
import { AF_INET } from '../libc.ts';
import { NLM_F_ACK, NLM_F_DUMP, bytesAttribute, netlinkRequestOf, u32Bytes } from '../netlink/netlink.ts';
import { LISTENING_STATE } from './proc-net.ts';
import type { Listener } from './proc-net.ts';

export const NETLINK_SOCK_DIAG = 4;
const SOCK_DIAG_BY_FAMILY = 20;
const SOCK_DESTROY = 21;
const SOCKID_BYTES = 48;
/** Offsets in struct inet_diag_msg. */
const AT = {
  id: 4,
  port: 4,
  address: 8,
  peer: 24,
  expires: 52,
  queued: 56,
  backlog: 60,
  inode: 68,
  attributes: 72,
} as const;
const INET_DIAG_INFO = 2;
const INET_DIAG_SKV6ONLY = 11;
/** Offsets in struct tcp_info. Linux 4.6 has all these fields. */
const INFO = {
  retransmits: 2,
  unacknowledged: 24,
  lastSent: 44,
  lastReceived: 52,
  lastAck: 56,
  segmentsOut: 136,
  segmentsIn: 140,
  unsent: 144,
  minRtt: 148,
  dataIn: 152,
  dataOut: 156,
  end: 160,
} as const;
/** ESTABLISHED, FIN_WAIT1, CLOSE_WAIT and LAST_ACK, in which a socket may still have data to deliver. */
const OPEN_STATES = (1 << 1) | (1 << 4) | (1 << 8) | (1 << 9);
/** FIN_WAIT2 and TIME_WAIT, in which a socket stays for a minute after its owner has closed it first. */
const CLOSED_STATES = (1 << 5) | (1 << 6);
const CLOSED_MS = 60_000;

/** The state of a TCP connection. Its times have the resolution of the kernel's tick, which is 1 to 10 ms. */
export interface TcpActivity {
  /** The time since the socket last sent data. */
  readonly lastSentMs: number;
  readonly lastReceivedMs: number;
  readonly lastAckMs: number;
  /** The numbers of segments with data. */
  readonly dataIn: number;
  readonly dataOut: number;
  /** The numbers of segments without data. */
  readonly acksIn: number;
  readonly acksOut: number;
  readonly hasUnacknowledged: boolean;
  /** Data waits for its first or a further transmission. */
  readonly hasUnsent: boolean;
  readonly minRttMs: number;
}

export interface TcpSocket extends TcpEnds, TcpActivity {}

export interface TcpEnds {
  readonly family: number;
  /** The struct inet_diag_sockid, whose cookie no later socket has. */
  readonly id: Uint8Array;
  readonly address: Uint8Array;
  readonly port: number;
  readonly peer: Uint8Array;
}

export function listenersRequest(protocol: 'tcp' | 'udp', family: number): Uint8Array {
  // The parts are a struct inet_diag_req_v2.
  return netlinkRequestOf(SOCK_DIAG_BY_FAMILY, NLM_F_DUMP, [
    Uint8Array.of(family, PROTOCOL_NUMBERS[protocol], 0, 0),
    u32Bytes(1 << LISTENING_STATE[protocol]),
    new Uint8Array(SOCKID_BYTES),
  ]);
}

/** Reads one message of the response. */
export function listenerOf(body: Uint8Array, protocol: 'tcp' | 'udp'): Listener {
  const view = viewOf(body);
  return {
    address: body.subarray(AT.address, AT.address + (body[0] === AF_INET ? 4 : 16)),
    port: view.getUint16(AT.port),
    inode: view.getUint32(AT.inode, true),
    queued: view.getUint32(AT.queued, true),
    ...(protocol === 'tcp' && { backlog: view.getUint32(AT.backlog, true) }),
    isIpv6Only: bytesAttribute(body.subarray(AT.attributes), INET_DIAG_SKV6ONLY)?.[0] === 1,
  };
}

/** Asks for all open TCP connections. */
export function connectionsRequest(family: number): Uint8Array {
  return tcpRequest(SOCK_DIAG_BY_FAMILY, NLM_F_DUMP, { family, id: new Uint8Array(SOCKID_BYTES) });
}

/** Asks for the TCP connections that this side has closed lately. */
export function closedConnectionsRequest(family: number): Uint8Array {
  const any = { family, id: new Uint8Array(SOCKID_BYTES) };
  return tcpRequest(SOCK_DIAG_BY_FAMILY, NLM_F_DUMP, any, CLOSED_STATES);
}

export function connectionRequest(socket: TcpSocket): Uint8Array {
  return tcpRequest(SOCK_DIAG_BY_FAMILY, 0, socket);
}

/** The kernel needs CONFIG_INET_DIAG_DESTROY for this request, and the process CAP_NET_ADMIN. */
export function resetRequest(socket: TcpSocket): Uint8Array {
  return tcpRequest(SOCK_DESTROY, NLM_F_ACK, socket);
}

function tcpRequest(
  type: number,
  flags: number,
  { family, id }: Pick<TcpSocket, 'family' | 'id'>,
  states = OPEN_STATES,
): Uint8Array {
  const head = Uint8Array.of(family, PROTOCOL_NUMBERS.tcp, 1 << (INET_DIAG_INFO - 1), 0);
  return netlinkRequestOf(type, flags, [head, u32Bytes(states), id]);
}

/** The time since a socket was closed. It is too high if `tcp_fin_timeout` is lower than its default. */
export function closedForMs(body: Uint8Array): number {
  return CLOSED_MS - viewOf(body).getUint32(AT.expires, true);
}

/** Reads one message of the response, also for a socket that has closed. */
export function tcpEndsOf(body: Uint8Array): TcpEnds {
  const family = body[0]!;
  const addressAt = (at: number): Uint8Array => body.subarray(at, at + (family === AF_INET ? 4 : 16));
  return {
    family,
    id: body.subarray(AT.id, AT.id + SOCKID_BYTES),
    address: addressAt(AT.address),
    port: viewOf(body).getUint16(AT.port),
    peer: addressAt(AT.peer),
  };
}

/** Reads one message of the response. Returns undefined for a socket that has closed. */
export function tcpSocketOf(body: Uint8Array): TcpSocket | undefined {
  const info = bytesAttribute(body.subarray(AT.attributes), INET_DIAG_INFO);
  if (info === undefined || info.length < INFO.end) return undefined;

  const view = viewOf(info);
  const read = (field: keyof typeof INFO): number => view.getUint32(INFO[field], true);
  return {
    ...tcpEndsOf(body),
    lastSentMs: read('lastSent'),
    lastReceivedMs: read('lastReceived'),
    lastAckMs: read('lastAck'),
    dataIn: read('dataIn'),
    dataOut: read('dataOut'),
    acksIn: read('segmentsIn') - read('dataIn'),
    acksOut: read('segmentsOut') - read('dataOut'),
    hasUnacknowledged: read('unacknowledged') > 0,
    hasUnsent: read('unsent') > 0 || info[INFO.retransmits]! > 0,
    minRttMs: read('minRtt') / 1_000,
  };
}
