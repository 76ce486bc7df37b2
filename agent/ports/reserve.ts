/**
 * Reserves a port of this host for a container, by a listener on each address. What the kernel refuses is said in Docker's words, as
 * people know them.
 */
import { randomInt } from 'node:crypto';
import { formatHostPort } from '../config/address.ts';
import { OverlaydError } from '../base/errors.ts';
import type { PublishedPort } from '../docker/driver/driver-store.ts';
import type { PortMapping } from '../docker/driver/messages.ts';
import type { Address, Listener } from './proxy.ts';
import type { RelayThread } from './proxy-thread.ts';

export const PORT_TAKEN = 'OVL_PORT_TAKEN';
const ALL = ['0.0.0.0', '::'] as const;
/** A free port of one address may be taken on the other. */
export const TRIES = 20;
/** IANA's dynamic ports. */
export const DYNAMIC = [49_152, 65_536] as const;

/** Node has no SCTP: such a port is reserved among those that overlayd publishes. */
function listenNowhere({ port }: Address): Listener {
  return {
    port: port === 0 ? randomInt(...DYNAMIC) : port,
    isOpen: () => true,
    close: () => undefined,
  };
}

export interface Reservation {
  readonly published: PublishedPort;
  isOpen(): boolean;
  close(): Promise<void>;
}

export interface ReserveOptions {
  /** Of the container. */
  readonly ips: readonly string[];
  readonly relay: RelayThread;
  /** Whether overlayd publishes that port already. */
  readonly isTaken: (port: PublishedPort) => boolean;
}

/** Throws OverlaydError. */
export async function reserve(mapping: PortMapping, options: ReserveOptions): Promise<Reservation> {
  const { protocol, port, hostIp, hostPort: first, hostPortEnd: last } = mapping;
  const wanted =
    first === 0
      ? Array.from({ length: TRIES }, () => 0)
      : Array.from({ length: last - first + 1 }, (_, i) => first + i);
  for (const hostPort of wanted) {
    const published = { protocol, port, hostPort, ...(hostIp !== undefined && { hostIp }) };
    const reserved = await tryReserve(published, options);
    if (reserved !== undefined) return reserved;
  }
  throw taken(mapping);
}

export function taken({ hostIp, hostPort }: Pick<PortMapping, 'hostIp' | 'hostPort'>): OverlaydError {
  const place = formatHostPort(hostIp ?? ALL[0], hostPort);
  return new OverlaydError(PORT_TAKEN, `Bind for ${place} failed: port is already allocated`);
}

/** Undefined: it is taken. Throws OverlaydError. */
export async function tryReserve(
  published: PublishedPort,
  { ips, relay, isTaken }: ReserveOptions,
): Promise<Reservation | undefined> {
  const { protocol, port, hostIp } = published;
  let { hostPort } = published;
  const listeners: Listener[] = [];
  const close = async (): Promise<void> => {
    for (const listener of listeners) await listener.close();
  };
  for (const ip of hostIp === undefined ? ALL : [hostIp]) {
    try {
      const at = { ip, port: hostPort };
      const listener =
        protocol === 'sctp' ? listenNowhere(at) : await relay.listen(protocol, at, { ips, port });
      listeners.push(listener);
      hostPort = listener.port;
    } catch (error) {
      const { code = '' } = error as NodeJS.ErrnoException;
      // The host has no IPv6.
      if (hostIp === undefined && ip === '::' && ABSENT.has(code)) continue;
      await close();
      if (code === 'EADDRINUSE') return undefined;
      throw refusal(formatHostPort(ip, hostPort), code, error);
    }
  }
  const reserved = { ...published, hostPort };
  const isOpen = (): boolean => listeners.every((listener) => listener.isOpen());
  if (!isTaken(reserved)) return { published: reserved, isOpen, close };
  await close();
  return undefined;
}

const ABSENT: ReadonlySet<string> = new Set(['EADDRNOTAVAIL', 'EAFNOSUPPORT', 'EINVAL']);

function refusal(place: string, code: string, cause: unknown): OverlaydError {
  const said = (why: string, hint: string): OverlaydError =>
    new OverlaydError('OVL_PORT_REFUSED', `Bind for ${place} failed: ${why}`, { hint, cause });
  if (code === 'EACCES')
    return said(
      'permission denied',
      'overlayd needs CAP_NET_BIND_SERVICE for ports below 1024: install its unit anew ("npm run install-host"), or choose another port.',
    );
  if (ABSENT.has(code))
    return said('cannot assign requested address', 'Publish the port on an address that this host has.');
  if (code === 'EMFILE')
    return said('too many open files', 'Publish fewer ports, or raise LimitNOFILE of overlayd.');
  return said((cause as Error).message, 'The log of overlayd says more.');
}
