/**
 * Who asks for the page. The whole of it is for people on this host, or who come through it (`ssh -L`); the metrics address
 * may be open to others.
 */
import type { IncomingMessage } from 'node:http';
import { isIP } from 'node:net';

type Asked = Pick<IncomingMessage, 'headers'> & {
  readonly socket: Pick<IncomingMessage['socket'], 'localAddress' | 'remoteAddress'>;
};

/**
 * The connection begins and ends on this host, and the browser was given an address, not a name: a foreign site could have
 * its name resolved to 127.0.0.1 and read the page as its own (DNS rebinding).
 */
export function isFromInside({ socket, headers }: Asked): boolean {
  const [from = '', to = ''] = [socket.remoteAddress, socket.localAddress].map(plain);
  const isOwn = from !== '' && (from === to || (isLoopback(from) && isLoopback(to)));
  return isOwn && isUnforgeable(headers.host ?? '');
}

/** Another site in the same browser asks, for what its own scripts could not read. */
export function isFromOtherSite({ headers }: Pick<IncomingMessage, 'headers'>): boolean {
  const site = headers['sec-fetch-site'] ?? 'none';
  return site !== 'none' && site !== 'same-origin';
}

function isUnforgeable(host: string): boolean {
  const name = host.replace(/:\d+$/, '').replace(/^\[(.*)\]$/, '$1');
  return name.toLowerCase() === 'localhost' || isIP(name) !== 0;
}

/** An IPv4 address as a socket of both families has it. */
const plain = (address = ''): string => address.replace(/^::ffff:/, '');

const isLoopback = (address: string): boolean => address === '::1' || address.startsWith('127.');
