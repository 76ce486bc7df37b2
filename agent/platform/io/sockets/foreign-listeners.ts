/**
 * Finds the ports on which other processes, or the kernel, listen in this network namespace. It asks
 * sock_diag(7), because reading /proc/net/tcp walks the kernel's whole table of connections.
 */
import { existsSync, readFileSync, readdirSync, readlinkSync } from 'node:fs';
import { AF_INET, AF_INET6 } from '../libc.ts';
import { queryNetlink } from '../netlink/netlink.ts';
import { listenersIn } from './proc-net.ts';
import type { Listener } from './proc-net.ts';
import { NETLINK_SOCK_DIAG, listenerOf, listenersRequest } from './sock-diag.ts';

const PORT_RANGE = '/proc/sys/net/ipv4/ip_local_port_range';

export interface ForeignListener {
  readonly protocol: 'tcp' | 'udp';
  readonly hostPort: number;
  /** The kernel gives such ports to client sockets, and an unconnected UDP client looks like a server. */
  readonly isEphemeral: boolean;
}

export class ForeignListeners {
  /** By inode, whether each socket of the last listing belongs to this process. */
  #isOwn = new Map<number, boolean>();

  /** Throws if /proc cannot be read, for example for lack of file descriptors. */
  list(): ForeignListener[] {
    const range = existsSync(PORT_RANGE) ? readFileSync(PORT_RANGE, 'latin1') : '';
    const [first = 32_768, last = 60_999] = range.match(/\d+/g)?.map(Number) ?? [];
    const sockets = (['tcp', 'udp'] as const).flatMap((protocol) =>
      [AF_INET, AF_INET6]
        .flatMap((family) => listeners(protocol, family))
        .map((each) => ({ protocol, ...each })),
    );
    const known = this.#isOwn;
    const own = sockets.every(({ inode }) => known.has(inode)) ? undefined : openFiles();
    this.#isOwn = new Map(
      sockets.map(({ inode }) => [inode, own?.has(`socket:[${inode}]`) ?? known.get(inode)!]),
    );
    return sockets.flatMap(({ protocol, port, inode }) =>
      this.#isOwn.get(inode) ? [] : { protocol, hostPort: port, isEphemeral: port >= first && port <= last },
    );
  }
}

function listeners(protocol: 'tcp' | 'udp', family: number): Listener[] {
  const bodies = queryNetlink(NETLINK_SOCK_DIAG, listenersRequest(protocol, family));
  if (typeof bodies !== 'string') return bodies.map((body) => listenerOf(body, protocol));
  // The kernel lacks the module tcp_diag or udp_diag, and may also lack IPv6.
  const path = `/proc/net/${protocol}${family === AF_INET6 ? '6' : ''}`;
  return family === AF_INET6 && !existsSync(path) ? [] : listenersIn(readFileSync(path, 'latin1'), protocol);
}

/** The targets of this process's descriptors, such as `socket:[4711]`. */
function openFiles(): Set<string> {
  const targets = new Set<string>();
  for (const fd of readdirSync('/proc/self/fd')) {
    try {
      targets.add(readlinkSync(`/proc/self/fd/${fd}`));
    } catch {
      // The descriptor was closed meanwhile.
    }
  }
  return targets;
}
