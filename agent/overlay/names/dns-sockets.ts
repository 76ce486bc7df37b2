/**
 * Binds and connects the DNS sockets in a container's network namespace. Unlike opening them, this does not need
 * CAP_SYS_ADMIN.
 */
import { ipToBytes } from '../../../proto/address.ts';
import { AF_INET, SOL_SOCKET, bind, connect, errno, errnoName, setsockopt } from '../../platform/io/libc.ts';
import { portBytes } from '../../platform/io/nft-rules.ts';
import { u32Bytes } from '../../platform/io/netlink.ts';
import { systemError } from '../../platform/io/system-error.ts';
import { BYPASS_MARK, DNS_PORT } from './redirection.ts';

const SO_MARK = 36;
const SOCKADDR_IN_BYTES = 16;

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
  address.set([AF_INET, 0, ...portBytes(port), ...ipToBytes(ip)!]);
  return address;
}
