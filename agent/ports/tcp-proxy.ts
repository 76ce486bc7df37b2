/** Passes on TCP connections: back-pressure, half-close and resets reach the other end. */
import { connect, createServer } from 'node:net';
import type { AddressInfo, Socket } from 'node:net';
import { ipFamily } from '../config/address.ts';
import { targetIp } from './proxy.ts';
import type { Listen, RelaySlots, Target } from './proxy.ts';

/** A peer that is gone without a word is found by keep-alive; this ends what both sides have forgotten. */
const IDLE_MS = 24 * 3_600_000;
const KEEP_ALIVE_MS = 60_000;
const OPTIONS = { allowHalfOpen: true, noDelay: true, keepAlive: true, keepAliveInitialDelay: KEEP_ALIVE_MS };

export const listenTcp: Listen = (at, target, slots) => {
  const family = ipFamily(at.ip);
  const open = new Set<Socket>();
  let { port } = target;
  const server = createServer(OPTIONS, (client) => pass(client, { ...target, port }, family, slots, open));
  return new Promise((resolve, reject) => {
    server.once('error', reject);
    server.listen({ host: at.ip, port: at.port, ipv6Only: family === 6 }, () => {
      server.off('error', reject);
      // Of single connections that could not be accepted: too many open files.
      server.on('error', () => slots.refuse());
      const own = (server.address() as AddressInfo).port;
      port ||= own;
      resolve({
        port: own,
        isOpen: () => server.listening,
        close: () => {
          server.close();
          for (const socket of open) reset(socket);
        },
      });
    });
  });
};

function pass(client: Socket, target: Target, family: 4 | 6, slots: RelaySlots, open: Set<Socket>): void {
  if (!slots.take()) {
    client.on('error', () => undefined);
    reset(client);
    return;
  }
  const container = connect({ ...OPTIONS, host: targetIp(target, family), port: target.port });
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
      // Without an end it was cut off.
      if (!from.readableEnded) reset(to);
      if (--left === 0) slots.free();
    });
    from.pipe(to);
  }
}

function reset(socket: Socket): void {
  // A connection that is not there yet would be waited for.
  if (socket.connecting) socket.destroy();
  else socket.resetAndDestroy();
}
