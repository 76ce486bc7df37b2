/**
 * Decides how much of the status page a client may see. The metrics address may be reachable from other machines, but the full page is only for clients
 * on this host, including those that connect through `ssh -L`.
 */
import type { IncomingMessage } from 'node:http';
import { isIP } from 'node:net';

type Asked = Pick<IncomingMessage, 'headers'> & {
  readonly socket: Pick<IncomingMessage['socket'], 'localAddress' | 'remoteAddress'>;
};

/**
 * True if the connection is local and the Host header is an IP address or localhost. Other names are refused, because a foreign site could resolve its
 * name to 127.0.0.1 and read the page as its own (DNS rebinding).
 */
export function isFromInside({ socket, headers }: Asked): boolean {
  const [from = '', to = ''] = [socket.remoteAddress, socket.localAddress].map(plain);
  const isOwn = from !== '' && (from === to || (isLoopback(from) && isLoopback(to)));
  return isOwn && isUnforgeable(headers.host ?? '');
}

/** True for a cross-site request, which the browser sends on behalf of another site. */
export function isFromOtherSite({ headers }: Pick<IncomingMessage, 'headers'>): boolean {
  const site = headers['sec-fetch-site'] ?? 'none';
  return site !== 'none' && site !== 'same-origin';
}

function isUnforgeable(host: string): boolean {
  const name = host.replace(/:\d+$/, '').replace(/^\[(.*)\]$/, '$1');
  return name.toLowerCase() === 'localhost' || isIP(name) !== 0;
}

/** Removes the prefix with which a dual-stack socket reports IPv4 addresses. */
const plain = (address = ''): string => address.replace(/^::ffff:/, '');

const isLoopback = (address: string): boolean => address === '::1' || address.startsWith('127.');
