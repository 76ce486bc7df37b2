/**
 * Reserves a host port for a container by binding a proxy listener on each host address. Errors use the
 * wording of Docker's own ("Bind for … failed"), which users already know.
 *
 * Podman binds a host port itself, before or after the attach, and never accepts on it. DNAT takes external
 * clients away from that socket, and a rule redirects loopback clients to a proxy listener on another port
 * (rules.ts).
 *
 * A program on a loopback or link-local address, such as systemd-resolved, rules out a listener on all
 * addresses. A shared port has one listener on each other address instead.
 */
import { randomInt } from 'node:crypto';
import { formatHostPort, ipFamily, ipKind } from '../../platform/config/address.ts';
import { rtnetlink } from '../../platform/io/netlink/rtnetlink.ts';
import { OverlaydError } from '../../platform/base/errors.ts';
import type { PortMapping, PublishedPort } from '../endpoints/endpoint.ts';
import type { Address, Listener } from './proxy/proxy.ts';
import type { ProxyThread } from './proxy/proxy-thread.ts';

export const PORT_TAKEN = 'OVL_PORT_TAKEN';
export const ALL_ADDRESSES = { 4: '0.0.0.0', 6: '::' } as const;
const LOOPBACK = { 4: '127.0.0.1', 6: '::1' } as const;
/** A random port that is free for IPv4 may be in use for IPv6, so several are tried. */
export const RANDOM_PORT_ATTEMPTS = 20;
/** The dynamic port range of RFC 6335. The upper bound is exclusive. */
export const DYNAMIC_PORTS = [49_152, 65_536] as const;

/**
 * Node.js cannot listen on SCTP, so an SCTP port is only checked against the other ports that overlayd
 * publishes.
 */
function fakeListener({ port }: Address): Listener {
  return {
    port: port === 0 ? randomInt(...DYNAMIC_PORTS) : port,
    isOpen: () => true,
    close: () => undefined,
  };
}

export interface Reservation {
  readonly published: PublishedPort;
  /** The addresses to which the proxy connects. */
  readonly ips: readonly string[];
  /** The listeners for loopback clients, if the runtime has bound the port. */
  readonly redirectedTo: readonly Address[];
  readonly isOpen: () => boolean;
  close(): Promise<void>;
}

/** The host's side of a published port. */
export type BoundPort = Pick<PublishedPort, 'protocol' | 'hostIp' | 'hostPort'>;

export interface ReserveOptions {
  /** The addresses to which the proxy connects. */
  readonly ips: readonly string[];
  readonly proxy: ProxyThread;
  /** Another program may have the port on a loopback or link-local address. */
  readonly mayShare: boolean;
  /** Whether overlayd already publishes the port for another container. */
  readonly isTaken: (port: PublishedPort) => boolean;
  /** Returns the hint that names the service or container that has a port, if overlayd knows it. */
  readonly holderOf: (port: BoundPort) => string | undefined;
}

/**
 * Reserves the first free port of the mapping's range, or a random port if it has none. Throws OverlaydError.
 */
export async function reserve(mapping: PortMapping, options: ReserveOptions): Promise<Reservation> {
  const { protocol, port, hostIp, hostPort: first, hostPortEnd: last, isHeld } = mapping;
  const candidates =
    first === 0
      ? Array.from({ length: RANDOM_PORT_ATTEMPTS }, () => 0)
      : Array.from({ length: last - first + 1 }, (_, i) => first + i);
  for (const hostPort of candidates) {
    const published = {
      protocol,
      port,
      hostPort,
      ...(hostIp !== undefined && { hostIp }),
      ...(isHeld === true && first !== 0 && { isHeld }),
    };
    const reserved = await tryReserve(published, options);
    if (reserved !== undefined) return reserved;
  }
  throw portTaken(mapping, first === last ? options.holderOf(mapping) : undefined);
}

export function portTaken(
  { hostIp, hostPort }: Pick<PortMapping, 'hostIp' | 'hostPort'>,
  hint?: string,
): OverlaydError {
  const address = formatHostPort(hostIp ?? ALL_ADDRESSES[4], hostPort);
  return new OverlaydError(PORT_TAKEN, `Bind for ${address} failed: port is already allocated`, {
    ...(hint !== undefined && { hint }),
  });
}

/** Reserves exactly this port. Returns undefined if it is in use. Throws OverlaydError for other failures. */
export async function tryReserve(
  published: PublishedPort,
  { ips, proxy, mayShare, isTaken }: ReserveOptions,
): Promise<Reservation | undefined> {
  const { protocol, port, hostIp, isHeld = false } = published;
  let { hostPort } = published;
  const listeners: Listener[] = [];
  const redirectedTo: Address[] = [];
  const listen = async (at: Address, targetPort = port): Promise<number> => {
    const listener =
      protocol === 'sctp' ? fakeListener(at) : await proxy.listen(protocol, at, { ips, port: targetPort });
    listeners.push(listener);
    return listener.port;
  };
  const redirect = async (ip: string): Promise<void> => {
    if (protocol === 'sctp' || !['unspecified', 'loopback'].includes(ipKind(ip))) return;
    const loopback = LOOPBACK[ipFamily(ip)];
    redirectedTo.push({ ip: loopback, port: await listen({ ip: loopback, port: 0 }, port || hostPort) });
  };
  const share = async (ip: string, error: NodeJS.ErrnoException): Promise<number> => {
    const isFixedOnAll = published.hostPort !== 0 && ipKind(ip) === 'unspecified';
    if (!mayShare || !isFixedOnAll || error.code !== 'EADDRINUSE') throw error;
    await listenOnEachAddress(ipFamily(ip), (each) => listen({ ip: each, port: hostPort }));
    return hostPort;
  };
  const close = async (): Promise<void> => {
    for (const listener of listeners) await listener.close();
  };
  for (const ip of hostIp === undefined ? Object.values(ALL_ADDRESSES) : [hostIp]) {
    try {
      if (!isHeld) hostPort = await listen({ ip, port: hostPort }).catch((error: Error) => share(ip, error));
      // Older versions of Podman bind only IPv4 for a port without an address, which leaves IPv6 clients to
      // the proxy.
      else if (hostIp === undefined && ip === '::')
        await listen({ ip, port: hostPort }).catch(() => redirect(ip));
      else await redirect(ip);
    } catch (error) {
      const { code = '' } = error as NodeJS.ErrnoException;
      // The host has no IPv6.
      if (hostIp === undefined && ip === '::' && NO_SUCH_ADDRESS.has(code)) continue;
      await close();
      if (code === 'EADDRINUSE') return undefined;
      throw bindError(formatHostPort(ip, hostPort), code, error);
    }
  }
  const reserved = { ...published, hostPort };
  const isOpen = (): boolean => listeners.every((listener) => listener.isOpen());
  if (!isTaken(reserved)) return { published: reserved, ips, redirectedTo, isOpen, close };
  await close();
  return undefined;
}

const NO_SUCH_ADDRESS: ReadonlySet<string> = new Set(['EADDRNOTAVAIL', 'EAFNOSUPPORT', 'EINVAL']);

/**
 * Rejects if the port is in use on an address that other machines reach, because DNAT would take those
 * clients.
 */
async function listenOnEachAddress(family: 4 | 6, listen: (ip: string) => Promise<unknown>): Promise<void> {
  for (const ip of new Set(rtnetlink.localIps())) {
    if (ipFamily(ip) !== family || ipKind(ip) === 'linkLocal') continue;
    await listen(ip).catch((error: NodeJS.ErrnoException) => {
      const isLeftToOther = error.code === 'EADDRINUSE' && ipKind(ip) === 'loopback';
      if (!isLeftToOther && !NO_SUCH_ADDRESS.has(error.code ?? '')) throw error;
    });
  }
}

function bindError(address: string, code: string, cause: unknown): OverlaydError {
  const error = (why: string, hint: string): OverlaydError =>
    new OverlaydError('OVL_PORT_REFUSED', `Bind for ${address} failed: ${why}`, { hint, cause });
  if (code === 'EACCES')
    return error(
      'permission denied',
      'overlayd needs CAP_NET_BIND_SERVICE for ports below 1024: reinstall its systemd unit ("npm run install-host"), or choose another port.',
    );
  if (NO_SUCH_ADDRESS.has(code))
    return error('cannot assign requested address', 'Publish the port on an address that this host has.');
  if (code === 'EMFILE')
    return error('too many open files', 'Publish fewer ports, or raise LimitNOFILE of overlayd.');
  return error((cause as Error).message, 'See the log of overlayd for details.');
}
