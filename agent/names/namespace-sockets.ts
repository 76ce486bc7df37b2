/**
 * Opens sockets in the network namespaces of containers. Opening them needs CAP_SYS_ADMIN; binding and connecting them
 * does not.
 */
import { inNamespace } from '../io/netns.ts';
import {
  AF_INET,
  SOCK_CLOEXEC,
  SOCK_DGRAM,
  SOCK_NONBLOCK,
  SOCK_RAW,
  SOCK_STREAM,
  SOL_SOCKET,
  bind,
  close,
  connect,
  errno,
  errnoName,
  setsockopt,
  socket,
} from '../io/libc.ts';
import { portBytes } from '../io/nft-rules.ts';
import { AF_NETLINK, NETLINK_NETFILTER, NETLINK_ROUTE, u32Bytes } from '../io/rtnetlink.ts';
import { systemError } from '../io/system-error.ts';
import { BYPASS_MARK, DNS_PORT } from './redirection.ts';

/** The file descriptors that are opened for each purpose. */
export interface NamespaceSockets {
  readonly names: readonly [queries: number, upstream: number, netfilter: number];
  readonly tcp: readonly [socket: number];
  readonly routes: readonly [netlink: number];
}

export type Purpose = keyof NamespaceSockets;

const KINDS = {
  names: [
    [AF_INET, SOCK_DGRAM, 0],
    [AF_INET, SOCK_DGRAM, 0],
    [AF_NETLINK, SOCK_RAW, NETLINK_NETFILTER],
  ],
  tcp: [[AF_INET, SOCK_STREAM, 0]],
  routes: [[AF_NETLINK, SOCK_RAW, NETLINK_ROUTE]],
} as const;
const SO_MARK = 36;
const SOCKADDR_IN_BYTES = 16;

export function countSockets(purpose: Purpose): number {
  return KINDS[purpose].length;
}

/** Throws OverlaydError. */
export function openSockets<P extends Purpose>(namespace: string, purpose: P): NamespaceSockets[P] {
  const fds = inNamespace(namespace, () =>
    KINDS[purpose].map(([family, type, protocol]) =>
      socket(family, type | SOCK_CLOEXEC | SOCK_NONBLOCK, protocol),
    ),
  );
  if (fds.every((fd) => fd >= 0)) return fds as unknown as NamespaceSockets[P];
  const failure = systemError('OVL_NAMES', `cannot open sockets in ${namespace}`);
  for (const fd of fds) if (fd >= 0) close(fd);
  throw failure;
}

/** Binds a socket to a free port of 127.0.0.1. Throws OverlaydError. */
export function bindToLoopback(fd: number): void {
  if (bind(fd, addressOf('127.0.0.1', 0), SOCKADDR_IN_BYTES) < 0)
    throw systemError('OVL_NAMES', 'cannot bind a DNS socket');
}

/** Exempts a socket from overlayd's redirect, so that its queries reach the upstream resolver. Throws OverlaydError. */
export function bypassRedirect(fd: number): void {
  const mark = u32Bytes(BYPASS_MARK);
  if (setsockopt(fd, SOL_SOCKET, SO_MARK, mark, mark.length) < 0)
    throw systemError('OVL_NAMES', 'cannot set the packet mark of a DNS socket');
}

/** Starts a TCP connection to the upstream resolver, without waiting for it. Throws OverlaydError. */
export function connectUpstream(fd: number, upstream: string): void {
  bypassRedirect(fd);
  if (
    connect(fd, addressOf(upstream, DNS_PORT), SOCKADDR_IN_BYTES) < 0 &&
    errnoName(errno()) !== 'EINPROGRESS'
  )
    throw systemError('OVL_NAMES', `cannot connect to the DNS server ${upstream}`);
}

/** Encodes a struct sockaddr_in. */
function addressOf(ip: string, port: number): Uint8Array {
  const address = new Uint8Array(SOCKADDR_IN_BYTES);
  address.set([AF_INET, 0, ...portBytes(port), ...ip.split('.').map(Number)]);
  return address;
}
