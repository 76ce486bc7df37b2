/**
 * Underlay UDP sockets with segmentation offload, created through FFI because node:dgram cannot reach these
 * options. udp(7), ip(7); source-port entropy: RFC 7348 §5.
 *
 * Receive: one socket on the data port, UDP_GRO on. Transmit: several sockets bound to ports 49152–65535, so
 * that the underlay's ECMP and receive hashing see more than one flow; the core picks one by inner flow hash.
 * UDP_SEGMENT is set per message by the core's control data. Nothing is ever fragmented: DF is always set and
 * the kernel's path-MTU cache is not consulted, so a forged ICMP cannot shrink the path; a datagram larger
 * than the link gives EMSGSIZE.
 *
 * Datagrams across a router leave from a socket that also receives: that of the data port, or one on a random
 * alternate port if the router has a bad mapping for the data port (proto/tunnel/source-port.ts).
 */
import type { Address } from '../../../../proto/env.ts';
import type { SourcePort } from '../../../../proto/tunnel/source-port.ts';
import { OverlaydError } from '../../base/errors.ts';
import { setting } from '../../base/setting.ts';
import { describeHolders, udpPortHolders } from '../holders.ts';
import * as libc from '../libc.ts';
import { addressFamily, readSockaddr, sockaddr } from '../sockaddr.ts';
import { holdsCapability, missingCapability, systemError } from '../system-error.ts';

const SOL_SOCKET = 1;
const SO_SNDBUF = 7;
const SO_RCVBUF = 8;
const SO_SNDBUFFORCE = 32;
const SO_RCVBUFFORCE = 33;
const IPPROTO_IP = 0;
const IPPROTO_IPV6 = 41;
const IP_MTU_DISCOVER = 10;
const IP_RECVTOS = 13;
const IPV6_MTU_DISCOVER = 23;
const IPV6_V6ONLY = 26;
const IPV6_RECVTCLASS = 66;
const PMTUDISC_PROBE = 3; // the same number for both families
const SOL_UDP = 17;
const UDP_NO_CHECK6_RX = 102;
const UDP_GRO = 104;

const BUFFER_SIZE = 8 << 20;
const STRAY_BUFFER_SIZE = 1; // the kernel raises it to its minimum
const PRIVILEGED_PORTS = 1024;
const EPHEMERAL_FIRST = 49_152;
const EPHEMERAL_COUNT = 16_384;
const BIND_ATTEMPTS = 64;

export interface UdpRequest {
  /** The underlay address to bind, as text. */
  readonly addr: string;
  readonly port: number;
  /** The number of transmit sockets. */
  readonly transmitters: number;
  /** Request coalesced datagrams (UDP_GRO). */
  readonly gro: boolean;
}

export interface UdpSockets {
  readonly receive: number;
  readonly transmit: readonly number[];
  /** The socket of the alternate port, or a duplicate of `receive`. */
  readonly router: number;
  readonly gro: boolean;
  readonly notes: readonly string[];
}

/** Binds all sockets or none. Throws OverlaydError; if the port is in use, the error names the process. */
export function openUdp(request: UdpRequest): UdpSockets {
  const opened: number[] = [];
  const notes: string[] = [];
  const track = (fd: number): number => {
    opened.push(fd);
    return fd;
  };
  try {
    const receive = track(receiveSocket(request, notes));
    const gro = request.gro && setOption(receive, SOL_UDP, UDP_GRO, 1);
    if (request.gro && !gro) notes.push('UDP_GRO is not available; receiving one datagram at a time');
    const transmit = Array.from({ length: request.transmitters }, () => track(transmitSocket(request.addr)));
    const router = libc.fcntl(receive, libc.F_DUPFD_CLOEXEC, 0);
    if (router < 0) throw systemError('OVL_SOCKET', 'cannot duplicate a UDP socket');
    return { receive, transmit, router, gro, notes };
  } catch (error) {
    for (const fd of opened) libc.close(fd);
    throw error;
  }
}

/** The names under which the next run inherits the sockets. */
export function namedUdp({ receive, router, transmit }: UdpSockets): [string, readonly number[]][] {
  return [
    ['udp/receive', [receive]],
    ['udp/router', [router]],
    ['udp/transmit', transmit],
  ];
}

/**
 * Takes the sockets of `namedUdp`, so that routers and firewalls see the same ports as before. The previous
 * run has opened them for an equal request. Returns undefined if it has passed none.
 */
export function inheritUdp(
  request: UdpRequest,
  take: (name: string) => readonly number[],
): UdpSockets | undefined {
  const [router] = take('udp/router');
  const [receive] = take('udp/receive');
  if (router === undefined || receive === undefined) return undefined;

  const gro = request.gro && setOption(receive, SOL_UDP, UDP_GRO, 1);
  return { receive, transmit: take('udp/transmit'), router, gro, notes: [] };
}

/**
 * Rebinds all sockets to another address, or none of them. The descriptor numbers stay the same, so the
 * packet loop continues without a pause. Throws OverlaydError.
 */
export function rebindUdp(sockets: UdpSockets, request: UdpRequest): void {
  const targets = allOf(sockets);
  for (const [index, from] of allOf(openUdp(request)).entries()) {
    const to = targets[index];
    if (to !== undefined) libc.dup3(from, to, libc.O_CLOEXEC);
    libc.close(from);
  }
}

/** Replaces the socket behind `router`, and returns its port. Throws OverlaydError. */
export function setRouterPort(sockets: UdpSockets, request: UdpRequest, choice: SourcePort): number {
  if (choice === 'data') libc.dup3(sockets.receive, sockets.router, libc.O_CLOEXEC);
  else {
    const fd = receiveSocket({ ...request, port: 0 }, []);
    if (sockets.gro) setOption(fd, SOL_UDP, UDP_GRO, 1);
    libc.dup3(fd, sockets.router, libc.O_CLOEXEC);
    libc.close(fd);
  }
  return localPort(sockets.router) ?? 0;
}

/** The sockets from which frames leave. */
export function sendingSockets({ receive, transmit }: UdpSockets): readonly number[] {
  return transmit.length > 0 ? transmit : [receive];
}

export function localPort(fd: number): number | undefined {
  const address = new Uint8Array(28);
  const length = new Uint8Array(Int32Array.of(address.length).buffer);
  return libc.getsockname(fd, address, length) === 0 ? readSockaddr(address)?.port : undefined;
}

/** Sends one datagram. It is dropped if the kernel does not accept it. */
export function sendFrom(fd: number, bytes: Uint8Array, { ip, port }: Address): void {
  const address = sockaddr(ip, port);
  libc.sendTo(fd, bytes, bytes.length, libc.MSG_DONTWAIT, address, address.length);
}

export function closeUdp(sockets: UdpSockets): void {
  for (const fd of allOf(sockets)) libc.close(fd);
}

function allOf({ router, receive, transmit }: UdpSockets): number[] {
  return [router, receive, ...transmit];
}

function receiveSocket(request: UdpRequest, notes: string[]): number {
  const fd = newSocket(request.addr);
  try {
    // The core copies congestion marks from the outer header (RFC 6040).
    if (addressFamily(request.addr) === libc.AF_INET6) {
      setOption(fd, IPPROTO_IPV6, IPV6_RECVTCLASS, 1);
      // RFC 7348 section 5 requires accepting a zero UDP checksum, which Linux does by default only for IPv4.
      setOption(fd, SOL_UDP, UDP_NO_CHECK6_RX, 1);
    } else setOption(fd, IPPROTO_IP, IP_RECVTOS, 1);
    const roomy =
      setOption(fd, SOL_SOCKET, SO_RCVBUFFORCE, BUFFER_SIZE) ||
      setOption(fd, SOL_SOCKET, SO_RCVBUF, BUFFER_SIZE);
    if (!roomy) notes.push('the receive buffer keeps its default size; bursts may be lost');
    // The datagrams for a peer across a router leave from this socket.
    enlargeSendBuffer(fd);
    bindOrExplain(fd, request.addr, request.port);
    return fd;
  } catch (error) {
    libc.close(fd);
    throw error;
  }
}

/** A socket that only sends, with DF on all that it sends. Throws OverlaydError. */
export function transmitSocket(addr: string): number {
  const fd = newSocket(addr);
  setOption(fd, SOL_SOCKET, SO_RCVBUF, STRAY_BUFFER_SIZE); // never read: the kernel drops stray datagrams
  enlargeSendBuffer(fd);
  const start = Math.floor(Math.random() * EPHEMERAL_COUNT);
  let number = 0;
  for (let attempt = 0; attempt < BIND_ATTEMPTS; attempt++) {
    const address = sockaddr(addr, EPHEMERAL_FIRST + ((start + attempt * 61) % EPHEMERAL_COUNT));
    if (libc.bind(fd, address, address.length) === 0) return fd;
    number = libc.errno();
    if (number !== libc.EADDRINUSE) break;
  }
  libc.close(fd);
  throw systemError('OVL_SOCKET', `cannot bind a transmit socket on ${addr}`, undefined, number);
}

function enlargeSendBuffer(fd: number): void {
  if (!setOption(fd, SOL_SOCKET, SO_SNDBUFFORCE, BUFFER_SIZE))
    setOption(fd, SOL_SOCKET, SO_SNDBUF, BUFFER_SIZE);
}

function newSocket(addr: string): number {
  const family = addressFamily(addr);
  const fd = libc.socket(family, libc.SOCK_DGRAM | libc.SOCK_NONBLOCK | libc.SOCK_CLOEXEC, 0);
  if (fd < 0) throw systemError('OVL_SOCKET', 'cannot create a UDP socket');
  if (family === libc.AF_INET6) {
    setOption(fd, IPPROTO_IPV6, IPV6_V6ONLY, 1);
    setOption(fd, IPPROTO_IPV6, IPV6_MTU_DISCOVER, PMTUDISC_PROBE);
  } else {
    setOption(fd, IPPROTO_IP, IP_MTU_DISCOVER, PMTUDISC_PROBE);
  }
  return fd;
}

function bindOrExplain(fd: number, addr: string, port: number): void {
  const address = sockaddr(addr, port);
  if (libc.bind(fd, address, address.length) === 0) return;
  const number = libc.errno();
  if (number === libc.EADDRINUSE) throw portTaken(addr, port);
  if (number === libc.EADDRNOTAVAIL) {
    throw new OverlaydError('OVL_ADDRESS_UNAVAILABLE', `this host has no address ${addr} (EADDRNOTAVAIL)`, {
      hint: `Set ${setting('data-path-addr')} to an address that "ip address" shows.`,
      details: { addr },
    });
  }
  if (number === libc.EACCES && port < PRIVILEGED_PORTS && !holdsCapability('CAP_NET_BIND_SERVICE')) {
    throw missingCapability('CAP_NET_BIND_SERVICE', `cannot bind UDP port ${port}`);
  }
  throw systemError('OVL_SOCKET', `cannot bind UDP ${addr}:${port}`, undefined, number);
}

/** Error for a UDP port that another socket uses. The port is never shared or taken over. */
export function portTaken(addr: string, port: number): OverlaydError {
  const holder = describeHolders(udpPortHolders(port));
  const who = holder ?? 'a kernel vxlan device or a process in another container';
  return new OverlaydError('OVL_PORT_TAKEN', `UDP port ${port} on ${addr} is in use by ${who}`, {
    hint: `Stop the process or device that uses the port (dockerd in swarm mode and kernel vxlan devices use 4789), or set ${setting('data-port')} on all hosts.`,
    details: { addr, port, ...(holder === undefined ? {} : { holder }) },
  });
}

/** Sets a socket option whose value is an int. Returns false if the kernel refuses. */
export function setOption(fd: number, level: number, name: number, value: number): boolean {
  const bytes = new Uint8Array(Int32Array.of(value).buffer);
  return libc.setsockopt(fd, level, name, bytes, bytes.length) === 0;
}
