/**
 * TCP connections one after another with blocking calls: opened by the client, closed by the server.
 *
 *   node connect-rate.js --role server --at IP --port N --seconds 0      until it is ended
 *   node connect-rate.js --role client --at IP --port N --seconds N      prints how many a second, as JSON
 *
 * The server closes first, so that the client can use its ports again at once.
 */

import { writeSync } from 'node:fs';
import { close } from '../agent/platform/io/libc.ts';
import { programArguments } from './generator/arguments.ts';
import {
  AF_INET,
  Arena,
  SOCKADDR_BYTES,
  SOCK_STREAM,
  SOL_SOCKET,
  SO_RCVTIMEO,
  SO_REUSEADDR,
  checked,
  setOption,
  setTimeoutOption,
  sys,
} from './generator/sockets.ts';

const SCRATCH = 64;
const BACKLOG = 128;
const STALL_MS = 5_000;

const given = programArguments(['role', 'at', 'port', 'seconds']);
const arena = new Arena(128);
arena.writeAddress(0, given.at, Number(given.port));
if (given.role === 'server') serve();
else writeSync(1, `${JSON.stringify({ perSecond: measure(Number(given.seconds) * 1000) })}\n`);

function serve(): never {
  const socket = checked('socket', sys.socket(AF_INET, SOCK_STREAM, 0));
  setOption(arena, SCRATCH, socket, SOL_SOCKET, SO_REUSEADDR, 1);
  checked('bind', sys.bind(socket, arena.base, SOCKADDR_BYTES));
  checked('listen', sys.listen(socket, BACKLOG));
  writeSync(1, 'ready\n');
  for (;;) close(checked('accept', sys.accept(socket, 0, 0)));
}

function measure(durationMs: number): number {
  const began = performance.now();
  let count = 0;
  for (; performance.now() - began < durationMs; count++) {
    const socket = checked('socket', sys.socket(AF_INET, SOCK_STREAM, 0));
    setTimeoutOption(arena, SCRATCH, socket, SO_RCVTIMEO, STALL_MS);
    checked('connect', sys.connect(socket, arena.base, SOCKADDR_BYTES));
    checked('recv', sys.recv(socket, arena.base + SCRATCH, 1, 0));
    close(socket);
  }
  return (count * 1000) / (performance.now() - began);
}
