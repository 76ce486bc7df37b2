/**
 * Reads the listening sockets of a container of this host.
 *
 * sock_diag(7) works for every runtime, and tells whether a socket accepts only IPv6. It needs a socket in
 * the container's network namespace, and the kernel's modules tcp_diag and udp_diag. Without them, the tables
 * in /proc serve for a container whose process is known.
 */
import { readFileSync } from 'node:fs';
import { setTimeout as sleep } from 'node:timers/promises';
import { ipToBytes } from '../../../proto/address.ts';
import { ipFamily } from '../../platform/config/address.ts';
import { AF_INET, AF_INET6 } from '../../platform/io/libc.ts';
import { queryOn } from '../../platform/io/netlink/netlink.ts';
import { listenersIn } from '../../platform/io/sockets/proc-net.ts';
import type { Listener } from '../../platform/io/sockets/proc-net.ts';
import { listenerOf, listenersRequest } from '../../platform/io/sockets/sock-diag.ts';
import type { Namespaces } from '../../runtimes/attachments/namespaces.ts';

export interface Socket {
  readonly ip: string;
  readonly protocol: 'tcp' | 'udp';
  readonly port: number;
}

export interface ContainerPlace {
  readonly namespaces: Pick<Namespaces, 'with' | 'withSocket'>;
  readonly netns: string | undefined;
  readonly pid: number | undefined;
}

/** The privileged helper may be slow to start, and the host that has asked waits for three seconds. */
const NAMESPACE_MS = 1_500;

/** The sockets on the port, at any address. Undefined if they cannot be read. */
export async function listenersOn(place: ContainerPlace, socket: Socket): Promise<Listener[] | undefined> {
  const asked = fromNamespace(place, socket).catch(() => undefined);
  const inTime = await Promise.race([asked, sleep(NAMESPACE_MS, undefined, { ref: false })]);
  return (inTime ?? fromProc(place, socket))?.filter(({ port }) => port === socket.port);
}

async function fromNamespace(
  { namespaces, netns }: ContainerPlace,
  { ip, protocol }: Socket,
): Promise<Listener[] | undefined> {
  if (netns === undefined) return undefined;
  // A sandbox with its own network stack, such as gVisor, takes the address out of the namespace.
  const hasAddress = await namespaces.with(netns, (interfaces) =>
    interfaces.list().some((link) => interfaces.addressesOf(link).includes(ip)),
  );
  if (!hasAddress) return undefined;

  return namespaces.withSocket(netns, 'listeners', (netlink) => {
    const listeners: Listener[] = [];
    for (const family of [AF_INET, AF_INET6]) {
      const bodies = queryOn(netlink, listenersRequest(protocol, family));
      if (typeof bodies === 'string') return undefined;
      listeners.push(...bodies.map((body) => listenerOf(body, protocol)));
    }
    return listeners;
  });
}

function fromProc({ pid }: ContainerPlace, { ip, protocol }: Socket): Listener[] | undefined {
  if (pid === undefined) return undefined;
  const read = (file: string): string | undefined => readIfPossible(`/proc/${pid}/net/${file}`);
  // If overlayd runs in another PID namespace than Docker, `pid` is an unrelated process. So check that it
  // has the address.
  const addresses = read(ipFamily(ip) === 4 ? 'fib_trie' : 'if_inet6');
  const entry = ipFamily(ip) === 4 ? `-- ${ip}\n` : Buffer.from(ipToBytes(ip) ?? []).toString('hex');
  const table = read(protocol);
  if (addresses?.includes(entry) !== true || table === undefined) return undefined;
  return listenersIn(`${table}${read(`${protocol}6`) ?? ''}`, protocol);
}

function readIfPossible(path: string): string | undefined {
  try {
    return readFileSync(path, 'utf8');
  } catch {
    return undefined;
  }
}
