/** Finds the ports on which other processes, or the kernel, listen in this network namespace. */
import { readdirSync, readlinkSync } from 'node:fs';
import { open, readFile } from 'node:fs/promises';
import { listenersIn, socketsIn } from './proc-net.ts';

const CHUNK_BYTES = 4_096;

export interface ForeignListener {
  readonly protocol: 'tcp' | 'udp';
  readonly hostPort: number;
  /** The kernel gives such ports to client sockets, and an unconnected UDP client looks like a server. */
  readonly isEphemeral: boolean;
}

export class ForeignListeners {
  /** By inode, whether each socket of the last listing belongs to this process. */
  #isOwn = new Map<string, boolean>();

  /** Rejects if /proc cannot be read, for example for lack of file descriptors. */
  async list(): Promise<ForeignListener[]> {
    const range = await readFile('/proc/sys/net/ipv4/ip_local_port_range', 'latin1').catch(() => '');
    const [first = 32_768, last = 60_999] = range.match(/\d+/g)?.map(Number) ?? [];
    const sockets = [];
    for (const protocol of ['tcp', 'udp'] as const) {
      const tables = `${await readTable(protocol, '')}\n${await readTable(protocol, '6')}`;
      for (const socket of listenersIn(tables, protocol)) sockets.push({ protocol, ...socket });
    }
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

/** The kernel lists the TCP listeners first, so the connections of a busy host are not read. */
async function readTable(protocol: 'tcp' | 'udp', suffix: '' | '6'): Promise<string> {
  const file = await open(`/proc/net/${protocol}${suffix}`).catch((error: NodeJS.ErrnoException) => {
    // The kernel has no IPv6.
    if (suffix === '' || error.code !== 'ENOENT') throw error;
  });
  if (file === undefined) return '';
  try {
    const buffer = Buffer.alloc(CHUNK_BYTES);
    let table = '';
    for (;;) {
      const { bytesRead } = await file.read(buffer, 0, CHUNK_BYTES, null);
      const chunk = buffer.toString('latin1', 0, bytesRead);
      table += chunk;
      const hasConnection = protocol === 'tcp' && socketsIn(chunk).length > listenersIn(chunk, 'tcp').length;
      if (bytesRead === 0 || hasConnection) return table;
    }
  } finally {
    await file.close();
  }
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
