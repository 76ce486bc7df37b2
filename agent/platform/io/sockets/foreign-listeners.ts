/**
 * Finds the ports on which other processes, or the kernel, listen in this network namespace. It asks
 * sock_diag(7), because reading /proc/net/tcp walks the kernel's whole table of connections.
 */
import { existsSync, readFileSync, readdirSync, readlinkSync } from 'node:fs';
import { AF_INET, AF_INET6 } from '../libc.ts';
import { NLM_F_DUMP, netlinkRequestOf, queryNetlink, u32Bytes } from '../netlink/netlink.ts';
import { LISTENING_STATE, listenersIn } from './proc-net.ts';
import type { ProcNetSocket } from './proc-net.ts';
import { PROTOCOL_NUMBERS } from '../../base/ip-protocols.ts';

const [NETLINK_SOCK_DIAG, SOCK_DIAG_BY_FAMILY] = [4, 20];
const SOCKID_BYTES = 48;
/** Offsets in struct inet_diag_msg. */
const AT = { port: 4, inode: 68 } as const;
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

function listeners(protocol: 'tcp' | 'udp', family: number): Pick<ProcNetSocket, 'port' | 'inode'>[] {
  // The parts are a struct inet_diag_req_v2.
  const request = netlinkRequestOf(SOCK_DIAG_BY_FAMILY, NLM_F_DUMP, [
    Uint8Array.of(family, PROTOCOL_NUMBERS[protocol], 0, 0),
    u32Bytes(1 << LISTENING_STATE[protocol]),
    new Uint8Array(SOCKID_BYTES),
  ]);
  const bodies = queryNetlink(NETLINK_SOCK_DIAG, request);
  if (typeof bodies !== 'string')
    return bodies.map((body) => {
      const view = new DataView(body.buffer, body.byteOffset);
      return { port: view.getUint16(AT.port), inode: view.getUint32(AT.inode, true) };
    });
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
