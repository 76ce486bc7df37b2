/** Finds the type of a socket that another process has opened. socket(7). */
import { AF_INET, AF_INET6, SOCK_STREAM, SOL_SOCKET, getsockopt } from '../libc.ts';
import { AF_NETLINK } from '../netlink/netlink.ts';

const [SO_TYPE, SO_DOMAIN] = [3, 39];

export type SocketKind = 'udp' | 'tcp' | 'netlink';

/** Undefined for every other descriptor, such as a Unix socket. */
export function socketKind(fd: number): SocketKind | undefined {
  const domain = socketOption(fd, SO_DOMAIN);
  if (domain === AF_NETLINK) return 'netlink';
  if (domain !== AF_INET && domain !== AF_INET6) return undefined;
  return socketOption(fd, SO_TYPE) === SOCK_STREAM ? 'tcp' : 'udp';
}

/** Reads an integer option of the level SOL_SOCKET. Undefined if the descriptor is not a socket. */
export function socketOption(fd: number, name: number): number | undefined {
  const [value, length] = [new Uint32Array(1), Uint32Array.of(4)];
  const result = getsockopt(
    fd,
    SOL_SOCKET,
    name,
    new Uint8Array(value.buffer),
    new Uint8Array(length.buffer),
  );
  return result === 0 ? value[0] : undefined;
}
