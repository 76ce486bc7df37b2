/**
 * The servers and clients of footprint.ts.
 *
 *   serve PORT               echoes each TCP connection
 *   hold IP PORT COUNT       opens COUNT connections at once, exchanges 64 KiB on each, and closes them
 *   connect IP PORT COUNT    opens and closes COUNT connections, a few at a time
 *   resolve SERVER NAME COUNT
 */
import { Resolver } from 'node:dns/promises';
import { once } from 'node:events';
import { connect, createServer } from 'node:net';
import type { Socket } from 'node:net';

const AT_A_TIME = 8;
const HELD_BYTES = 64 * 1024;

/** Resolves with the open connection when the echo is complete. */
function exchange(ip: string, port: number, bytes: number): Promise<Socket> {
  return new Promise((resolve, reject) => {
    const socket = connect(port, ip).on('error', reject);
    socket.on('end', () => reject(new Error('the server has closed the connection')));
    socket.on('data', () => socket.bytesRead >= bytes && resolve(socket));
    socket.write(Buffer.alloc(bytes));
  });
}

async function close(socket: Socket): Promise<void> {
  await once(socket.end(), 'close');
}

async function repeat(count: number, work: () => Promise<unknown>): Promise<void> {
  let left = count;
  const worker = async (): Promise<void> => {
    while (left-- > 0) await work();
  };
  await Promise.all(Array.from({ length: AT_A_TIME }, worker));
}

const [mode, target = '', detail = '', count = ''] = process.argv.slice(2);
if (mode === 'serve') {
  const server = createServer((socket) => socket.on('error', () => undefined).pipe(socket));
  server.listen(Number(target), () => process.stdout.write('listening\n'));
} else if (mode === 'hold') {
  const held: Socket[] = [];
  await repeat(Number(count), async () => held.push(await exchange(target, Number(detail), HELD_BYTES)));
  await Promise.all(held.map(close));
} else if (mode === 'connect') {
  await repeat(Number(count), async () => close(await exchange(target, Number(detail), 1)));
} else {
  const resolver = new Resolver();
  resolver.setServers([target]);
  await repeat(Number(count), () => resolver.resolve4(detail));
}
