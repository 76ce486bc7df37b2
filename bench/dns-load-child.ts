/**
 * The DNS server and the client of dns-rules.ts. The name `N.example.org` has the address 198.18.0.0 + N.
 *
 * - `server` listens on port 53 of the loopback address.
 * - `client SERVER FIRST STEP COUNT` looks up one name after the other, and prints the times in µs as JSON.
 */
import { createSocket } from 'node:dgram';
import { Resolver } from 'node:dns/promises';
import { readQuestion, writeResponse } from '../proto/names/message.ts';
import { quantileOfSorted } from './harness/statistics.ts';

function serve(): void {
  const socket = createSocket('udp4').on('message', (query, from) => {
    const question = readQuestion(query);
    if (typeof question === 'string') return;
    const number = Number.parseInt(question.name);
    const records = [Uint8Array.of(198, 18 + ((number >> 16) & 1), number >> 8, number)];
    socket.send(writeResponse(query, question, 'udp', { records }), from.port, from.address);
  });
  socket.bind(53, '127.0.0.1', () => process.stdout.write('ready\n'));
}

/** The responses have a TTL of 0, so the resolver caches none. */
async function lookUp(server: string, [first = 0, step = 0, count = 0]: readonly number[]): Promise<void> {
  const resolver = new Resolver();
  resolver.setServers([server]);
  const times = new Float64Array(count);
  for (let index = 0; index < count; index++) {
    const startMs = performance.now();
    await resolver.resolve4(`${first + index * step}.example.org`);
    times[index] = (performance.now() - startMs) * 1_000;
  }
  times.sort();
  process.stdout.write(
    JSON.stringify({ p50: quantileOfSorted(times, 0.5), p99: quantileOfSorted(times, 0.99) }),
  );
}

const [role, server = '', ...numbers] = process.argv.slice(2);
if (role === 'server') serve();
else await lookUp(server, numbers.map(Number));
