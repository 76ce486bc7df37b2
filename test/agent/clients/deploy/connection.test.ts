/** Both ends of a link in one process, with real Unix sockets behind the tunnels. */
import { randomBytes, randomUUID } from 'node:crypto';
import { once } from 'node:events';
import { mkdtempSync, rmSync } from 'node:fs';
import { connect, createServer } from 'node:net';
import type { Socket } from 'node:net';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { Duplex, PassThrough, Readable, duplexPair } from 'node:stream';
import { buffer, text } from 'node:stream/consumers';
import { mock } from 'node:test';
import { setImmediate as nextTurn } from 'node:timers/promises';
import tap from 'tap';
import type { Test } from 'tap';
import { Connection } from '../../../../agent/clients/deploy/remote/connection.ts';
import { serveLink } from '../../../../agent/clients/deploy/remote/host-end.ts';
import type { HostOperation } from '../../../../agent/clients/deploy/remote/interface.ts';
import { OverlaydError } from '../../../../agent/platform/base/errors.ts';

function linkFor(t: Test, operations: Record<string, HostOperation> = {}, dockerSocket = '/none') {
  const [near, far] = duplexPair();
  near.once('close', () => far.destroy());
  const ended = serveLink(far, { USER: 'ada', DOCKER_HOST: `unix://${dockerSocket}` }, operations);
  const connection = new Connection('b', near);
  t.teardown(() => connection.close());
  return { connection, ended, near };
}

/** Returns a function that connects to `onConnection` through a tunnel. */
async function tunnelTo(t: Test, onConnection: (socket: Socket) => void): Promise<() => Socket> {
  const directory = mkdtempSync(join(tmpdir(), 'ovd-link-'));
  const server = createServer({ allowHalfOpen: true }, onConnection).listen(join(directory, 'far'));
  t.teardown(() => {
    server.close();
    rmSync(directory, { recursive: true, force: true });
  });
  await linkFor(t, {}, join(directory, 'far')).connection.offer('docker', join(directory, 'near'));
  return () => connect({ path: join(directory, 'near'), allowHalfOpen: true });
}

void tap.test('a tunnel carries a response that begins after the request has ended', async (t) => {
  const open = await tunnelTo(t, (socket) => {
    const chunks: Buffer[] = [];
    socket
      .on('data', (chunk: Buffer) => chunks.push(chunk))
      .on('end', () => socket.end(Buffer.concat(chunks)));
  });
  const sent = randomBytes(20 << 20);
  const echoes = await Promise.all([sent, sent.subarray(0, 5)].map((bytes) => buffer(open().end(bytes))));
  t.ok(echoes[0]!.equals(sent));
  t.ok(echoes[1]!.equals(sent.subarray(0, 5)));
});

void tap.test('a tunnel delivers all that a server has written before it closes', async (t) => {
  const sent = randomBytes(10 << 20);
  const open = await tunnelTo(t, (socket) => socket.end(sent, () => socket.destroy()));
  t.ok((await buffer(open())).equals(sent));
});

void tap.test('a client that goes away ends its connection on the host', async (t) => {
  const closed = Promise.withResolvers<string>();
  const endless = function* (): Generator<Buffer> {
    for (;;) yield Buffer.alloc(1 << 16);
  };
  const open = await tunnelTo(t, (socket) => {
    socket.on('error', () => undefined).on('close', () => closed.resolve('closed'));
    Readable.from(endless()).pipe(socket);
  });
  const socket = open();
  await once(socket, 'data');
  socket.destroy();
  t.equal(await closed.promise, 'closed');
});

void tap.test('a call carries its request, its body and its error', async (t) => {
  const { connection } = linkFor(t, {
    echo: async (request, body) => ({ request, body: await text(body) }),
    refuse: () =>
      Promise.reject(new OverlaydError('OVL_X', 'it is full', { hint: 'Empty it.', exitCode: 4 })),
  });
  const request = { text: `a\n${'é'.repeat(500_000)}` };
  t.strictSame(await connection.request('/call/echo', request, Readable.from(['one\n', 'two'])), {
    request,
    body: 'one\ntwo',
  });
  t.strictSame(await connection.request('/call/echo', null), { request: null, body: '' });
  await t.rejects(connection.request('/call/refuse', null, Readable.from([randomBytes(20 << 20)])), {
    code: 'OVL_X',
    message: 'on host b, it is full',
    hint: 'Empty it.',
    exitCode: 4,
  });
  await t.rejects(connection.request('/call/constructor', null), { code: 'OVL_DEPLOY_VERSION' });
});

void tap.test('a body that fails does not look complete to the host', async (t) => {
  const body = new PassThrough();
  const seen = Promise.withResolvers<string>();
  const { connection } = linkFor(t, {
    store: async (_request, received) => {
      body.destroy(new Error('disk failure'));
      seen.resolve(await text(received).catch(() => 'failed'));
    },
  });
  body.write('half');
  await t.rejects(connection.request('/call/store', null, body), { message: 'disk failure' });
  t.equal(await seen.promise, 'failed');
});

void tap.test('a project is locked until the link ends', async (t) => {
  const project = randomUUID();
  const [first, second] = [linkFor(t), linkFor(t)];
  await first.connection.request('/lock', project);
  await first.connection.request('/lock', project);
  await second.connection.request('/lock', `${project}-other`);
  await t.rejects(second.connection.request('/lock', project), {
    code: 'OVL_DEPLOY_LOCKED',
    message: /^on host b, another command is changing the project .*of user ada/,
  });

  first.connection.close();
  await first.ended;
  await t.resolves(second.connection.request('/lock', project));
});

void tap.test('a link that ends fails its present and later requests', async (t) => {
  const { connection, near } = linkFor(t, { hang: () => new Promise(() => near.destroy()) });
  const lost = { code: 'OVL_DEPLOY_CONNECTION_LOST', message: /host b/ };
  await t.rejects(connection.request('/call/hang', null), lost);
  await t.rejects(connection.request('/hello', null), lost);
});

void tap.test('each end gives up when the other falls silent, but not while it answers', async (t) => {
  mock.timers.enable({ apis: ['setInterval'] });
  t.teardown(() => mock.timers.reset());
  const silent = (): Duplex =>
    new Duplex({ read: () => undefined, write: (_chunk, _encoding, done) => done() });
  const ended = serveLink(silent(), {});
  const waiting = t.rejects(new Connection('b', silent()).request('/hello', null), {
    message: 'lost the connection to host b: it has been silent for 30 s',
  });
  const { connection } = linkFor(t);

  for (let ticks = 0; ticks < 20; ticks++) {
    for (let turns = 0; turns < 10; turns++) await nextTurn();
    mock.timers.tick(5_000);
  }
  await Promise.all([ended, waiting]);
  await t.resolves(connection.request('/hello', null));
});
