/** UDP sockets for numeric addresses only, and a send function that never throws. */
import { createSocket } from 'node:dgram';
import type { Socket, SocketOptions } from 'node:dgram';

export function numericSocket(family: 4 | 6, options: Omit<SocketOptions, 'type' | 'lookup'> = {}): Socket {
  // Avoids the resolver and its extra turn of the event loop.
  const lookup: SocketOptions['lookup'] = (host, _options, callback) => callback(null, host, family);
  return createSocket({ ...options, type: family === 4 ? 'udp4' : 'udp6', lookup });
}

/**
 * Sends one datagram. `done` gets every error, including those that node:dgram throws synchronously (port 0,
 * a closed socket), as an address announced by another host must not end the process.
 */
export function sendDatagram(
  socket: Socket,
  bytes: Uint8Array,
  { ip, port }: { readonly ip: string; readonly port: number },
  done?: (error: Error | null) => void,
): void {
  try {
    socket.send(bytes, port, ip, done);
  } catch (error) {
    done?.(error instanceof Error ? error : new Error(String(error)));
  }
}
