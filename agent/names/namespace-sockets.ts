/** The one thing in containers that needs CAP_SYS_ADMIN: sockets in their network namespaces. They are of no use yet. */
import { inNamespace } from '../io/netns.ts';
import { AF_INET, SOCK_CLOEXEC, SOCK_DGRAM, SOCK_NONBLOCK, SOCK_RAW, close, socket } from '../io/libc.ts';
import { AF_NETLINK, NETLINK_NETFILTER, NETLINK_ROUTE } from '../io/rtnetlink.ts';
import { systemError } from '../io/system-error.ts';

/** Descriptors, by what they are for. */
export interface NamespaceSockets {
  readonly names: readonly [questions: number, resolver: number, netfilter: number];
  readonly routes: readonly [netlink: number];
}

export type Purpose = keyof NamespaceSockets;

const KINDS = {
  names: [
    [AF_INET, SOCK_DGRAM, 0],
    [AF_INET, SOCK_DGRAM, 0],
    [AF_NETLINK, SOCK_RAW, NETLINK_NETFILTER],
  ],
  routes: [[AF_NETLINK, SOCK_RAW, NETLINK_ROUTE]],
} as const;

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
