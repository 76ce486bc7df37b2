/** A socket in front of Docker's. While it is stalled, it accepts connections and answers nothing. */
import { once } from 'node:events';
import { connect, createServer } from 'node:net';
import type { Socket } from 'node:net';
import type { Test } from 'tap';

export async function stallingSocket(
  t: Test,
  path: string,
  docker: string,
): Promise<{ stall: () => () => void }> {
  let waiting: Socket[] | undefined;
  const sockets = new Set<Socket>();
  const forward = (client: Socket): void => {
    const upstream = connect(docker).on('error', () => client.destroy());
    client.on('close', () => upstream.destroy());
    client.pipe(upstream).pipe(client);
  };
  const server = createServer((client) => {
    sockets.add(client.on('error', () => undefined));
    if (waiting === undefined) forward(client);
    else waiting.push(client);
  });
  await once(server.listen(path), 'listening');
  t.teardown(() => {
    server.close();
    for (const socket of sockets) socket.destroy();
  });
  return {
    stall() {
      const held: Socket[] = [];
      waiting = held;
      return () => {
        waiting = undefined;
        for (const client of held.splice(0)) if (!client.destroyed) forward(client);
      };
    },
  };
}
