/** The TCP proxy for published ports. It propagates back-pressure, half-close and resets to the other end. */
import { connect, createServer } from 'node:net';
import type { AddressInfo, Socket } from 'node:net';
import { ipFamily } from '../../../platform/config/address.ts';
import { freeBuffer } from './free-buffer.ts';
import { targetIp } from './proxy.ts';
import type { Address, Client, Listen } from './proxy.ts';
import type { Slot } from './proxy-slots.ts';

/**
 * TCP keep-alive detects dead peers. This timeout closes connections that both peers have left idle for a
 * day.
 */
const IDLE_MS = 24 * 3_600_000;
const KEEP_ALIVE_MS = 60_000;
const OPTIONS = { allowHalfOpen: true, noDelay: true, keepAlive: true, keepAliveInitialDelay: KEEP_ALIVE_MS };

export const listenTcp: Listen = (at, target, slots, admits, sourceFor) => {
  const family = ipFamily(at.ip);
  const open = new Set<Socket>();
  const takeSlot = slots.forListener();
  const clients = new WeakMap<Socket, Client>();
  const to = { ip: targetIp(target, family), port: target.port };
  const server = createServer(OPTIONS, (client) => {
    // The address is missing if the client has already closed the connection.
    const ends = { ip: client.remoteAddress ?? '', localIp: client.localAddress ?? '' };
    const isAdmitted = admits(ends, to);
    if (!isAdmitted) slots.deny();
    clients.set(client, ends);
    let sockets: readonly Socket[] = [];
    const slot = isAdmitted ? takeSlot(() => sockets.forEach(reset)) : undefined;
    const source = sourceFor?.(ends, to);
    if (slot !== undefined) sockets = [client, forward(client, to, source, slot, open)];
    else reset(client.on('error', () => undefined));
  });
  return new Promise((resolve, reject) => {
    server.once('error', reject);
    server.listen({ host: at.ip, port: at.port, ipv6Only: family === 6 }, () => {
      server.off('error', reject);
      // Later errors mean that one connection could not be accepted, usually for lack of file descriptors.
      server.on('error', () => slots.refuse());
      const own = (server.address() as AddressInfo).port;
      to.port ||= own;
      resolve({
        port: own,
        isOpen: () => server.listening,
        recheck: () => {
          for (const socket of open)
            if (clients.has(socket) && !admits(clients.get(socket)!, to)) reset(socket);
        },
        close: () => {
          server.close();
          for (const socket of open) reset(socket);
        },
      });
    });
  });
};

/** Returns the socket to the container. Frees the slot when both sockets have closed. */
function forward(
  client: Socket,
  { ip, port }: Address,
  source: string | undefined,
  slot: Slot,
  open: Set<Socket>,
): Socket {
  const container = connect({
    ...OPTIONS,
    host: ip,
    port,
    ...(source !== undefined && { localAddress: source }),
  });
  let left = 2;
  for (const [from, to] of [
    [client, container],
    [container, client],
  ] as const) {
    open.add(from);
    from.setTimeout(IDLE_MS, () => reset(from));
    from.on('error', () => reset(to));
    from.on('close', () => {
      open.delete(from);
      // A socket that closes without a FIN was aborted, so the other side is reset too.
      if (!from.readableEnded) reset(to);
      if (--left === 0) slot.free();
    });
    // The other end may never close its direction.
    from.on('end', () => {
      slot.touch('short');
      to.on('data', () => slot.touch('short'));
    });
    copy(from, to);
  }
  return container;
}

/** Works like `from.pipe(to)`, and frees each buffer when it has been written. */
function copy(from: Socket, to: Socket): void {
  from.on('data', (bytes: Buffer) => {
    const hasRoom = to.write(bytes, (error) => {
      if (!error) freeBuffer(bytes);
    });
    if (!hasRoom) from.pause();
  });
  to.on('drain', () => from.resume());
  from.on('end', () => to.end());
}

function reset(socket: Socket): void {
  // `resetAndDestroy` would wait until a pending connection is established, and fails during a shutdown.
  if (socket.connecting || (socket.writableEnded && !socket.writableFinished)) socket.destroy();
  else socket.resetAndDestroy();
}
