/**
 * Binds and connects DNS sockets, which may be in a container's network namespace. Unlike opening them there,
 * this does not need CAP_SYS_ADMIN.
 */
import { DNS_PORT } from '../../../proto/names/message.ts';
import { SOL_SOCKET, bind, connect, errno, errnoName, setsockopt } from '../../platform/io/libc.ts';
import { u32Bytes } from '../../platform/io/netlink/netlink.ts';
import { sockaddr } from '../../platform/io/sockaddr.ts';
import { socketOption } from '../../platform/io/sockets/socket-kind.ts';
import { systemError } from '../../platform/io/system-error.ts';
import { BYPASS_MARK } from './redirection.ts';

const SO_MARK = 36;

/** Binds a socket to a free port of this address. Throws OverlaydError. */
export function bindToFreePort(fd: number, ip: string): void {
  const address = sockaddr(ip, 0);
  if (bind(fd, address, address.length) < 0)
    throw systemError('OVL_NAMES', `cannot bind a DNS socket to ${ip}`);
}

/**
 * Exempts a socket from overlayd's redirect, so that its queries reach the upstream resolver. Throws
 * OverlaydError.
 */
export function bypassRedirect(fd: number): void {
  const mark = u32Bytes(BYPASS_MARK);
  if (setsockopt(fd, SOL_SOCKET, SO_MARK, mark, mark.length) < 0)
    throw systemError('OVL_NAMES', 'cannot set the packet mark of a DNS socket');
}

export function bypassesRedirect(fd: number): boolean {
  return socketOption(fd, SO_MARK) === BYPASS_MARK;
}

/** Starts a TCP connection to the upstream resolver, without waiting for it. Throws OverlaydError. */
export function connectUpstream(fd: number, upstream: string): void {
  bypassRedirect(fd);
  const address = sockaddr(upstream, DNS_PORT);
  if (connect(fd, address, address.length) < 0 && errnoName(errno()) !== 'EINPROGRESS')
    throw systemError('OVL_NAMES', `cannot connect to the DNS server ${upstream}`);
}
