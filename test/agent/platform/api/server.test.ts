import {
  chmodSync,
  existsSync,
  mkdirSync,
  readFileSync,
  renameSync,
  rmSync,
  statSync,
  writeFileSync,
} from 'node:fs';
import { createServer } from 'node:net';
import { join } from 'node:path';
import tap from 'tap';
import { Client } from 'undici';
import { PROBLEM_TYPE, problemSchema } from '../../../../agent/platform/api/problem.ts';
import { buildApi, startApi } from '../../../../agent/platform/api/server.ts';
import { listenOn } from '../../../../agent/platform/io/sockets/unix-socket.ts';
import { PROGRAM_ROOT } from '../../../../agent/platform/base/program-root.ts';
import { OverlaydError } from '../../../../agent/platform/base/errors.ts';
import { ROUTE_SPECS, listedRoutes } from '../../../../agent/run/routes.ts';
import { fakeFlows, flowOf, policyOf } from '../../inspect/page/fake-flows.ts';
import { fakeView, routesOf, scratchDirectory, silentLog, startFakeDaemon } from './fake-view.ts';

const MANY_PORTS = {
  services: [{ network: 'overlay', name: 'web', ports: [{ protocol: 'tcp', hostPort: 8080, port: 80 }] }],
};
const BODIES: Readonly<Record<string, object | string>> = {
  '/v1/join': { addresses: ['192.0.2.2'] },
  '/v1/cluster': { encrypted: true },
  '/v1/cluster/join': { token: 'ovd1.A' },
  '/v1/invitations': { ttlSeconds: 60 },
  '/v1/networks': { name: 'green', subnets: ['10.9.0.0/16'] },
  '/v1/definitions': { network: { name: 'green' }, entries: [] },
  '/v1/previews/create': { network: { name: 'green' } },
  '/v1/previews/update/overlay': { mesh: true },
  '/v1/previews/publish/overlay': { ports: [{ protocol: 'tcp', hostPort: 8080, port: 80 }] },
  '/v1/networks/overlay/update': { mesh: true },
  '/v1/networks/overlay/rules': { entries: [{ name: 'db', allow: ['api:5432'] }] },
  '/v1/network-updates': { networks: ['overlay', 'blue'], update: { mesh: true } },
  '/v1/networks/overlay/attach': { tap: 'blue0' },
  '/v1/networks/overlay/detach': { force: true },
  '/v1/networks/overlay/docker-range': { size: 256 },
  '/v1/services/overlay/publish': { ports: [{ protocol: 'tcp', hostPort: 8080, port: 80 }] },
  '/v1/services/overlay/unpublish': { ports: [{ protocol: 'tcp', hostPort: 8080, port: 80 }] },
  '/v1/service-ports/publish': MANY_PORTS,
  '/v1/service-ports/unpublish': MANY_PORTS,
  '/v1/services/overlay/join': { address: '10.42.0.9', as: 'vm' },
  '/v1/services/overlay/leave': { address: '10.42.0.9' },
  '/v1/draining/replacements': { containers: [] },
  '/v1/draining/start': { containers: [] },
  '/v1/draining/undo': { containers: [] },
  '/v1/draining/confirm': { containers: [] },
  '/v1/draining/connections': { containers: [], resets: false },
  '/v1/cni': 'STATUS\0',
  '/v1/netavark': 'create\0',
  '/v1/attachments': {
    runtime: 'cli',
    network: 'blue',
    container: 'web',
    interface: 'eth0',
    netns: '/run/netns/web',
  },
  '/v1/attachments/:id': { health: 'healthy' },
  '/v1/mesh-ports/claim': { ports: ['22'] },
  '/v1/mesh-ports/check': { ports: ['8000-8010/udp'] },
  '/v1/mesh-ports/confirm': { ports: ['8000-8010/udp'] },
  '/v1/reclaim': { host: 'host-x' },
  '/v1/keyring/add': { key: 'AAAA' },
  '/v1/keyring/use': { fingerprint: 'a9d0' },
  '/v1/keyring/remove': { fingerprint: '0b77' },
  '/v1/identities/forget': { name: 'host-c' },
  '/v1/roles': { name: 'host-c', role: 'worker', allowedNetworks: ['web'] },
  '/v1/removals': { name: 'host-c' },
  '/v1/cluster/adoption': { hosts: [] },
  '/v1/revoke': { node: 'host-c', fingerprint: '00000000' },
};

void tap.test('every route answers what its schema says, sorted', async (t) => {
  const flows = fakeFlows([flowOf('web', 'db', '5432/tcp')], [policyOf('db', ['web:5432'])]);
  const app = buildApi(routesOf(fakeView(), flows), silentLog);
  for (const route of ROUTE_SPECS) {
    const url = route.path.replace(':name', 'overlay');
    const payload = route.body && BODIES[url];
    const headers = route.bodyType === undefined ? {} : { 'content-type': route.bodyType };
    const response = await app.inject({ method: route.method, url, headers, ...(payload && { payload }) });
    t.equal(response.statusCode, 200, `${route.method} ${url}`);
    t.match(response.headers['content-type'], /^application\/json/);
    const parsed = route.response.safeParse(response.json());
    t.ok(parsed.success, `${url} is as its schema says`, { error: parsed.error?.message });
  }
  const names = (await app.inject('/v1/peers')).json<{ name: string }[]>().map(({ name }) => name);
  t.strictSame(names, names.toSorted(), 'peers by name');
  const blue = fakeView().network('blue')?.id;
  t.strictSame(
    (await app.inject(`/v1/fdb?network=${blue}`)).json(),
    (await app.inject('/v1/fdb?network=blue')).json(),
    'by id as by name',
  );
  t.match((await app.inject(`/v1/networks/${blue}/ranges`)).json(), { network: 'blue' });
  const macs = (await app.inject('/v1/fdb?network=overlay')).json<{ mac: string }[]>().map(({ mac }) => mac);
  t.strictSame(macs, ['02:00:00:00:00:09', '02:42:0a:2a:02:02'], 'one network, by MAC');
  const bare = (await app.inject('/v1/networks/bare')).json<object>();
  t.notOk('subnet' in bare, 'what is unknown is absent');
});

void tap.test('the OpenAPI document is the checked-in one', async (t) => {
  const checkedIn: unknown = JSON.parse(
    readFileSync(new URL('agent/platform/api/openapi.json', PROGRAM_ROOT), 'utf8'),
  );
  const served = await buildApi(listedRoutes(routesOf(fakeView())), silentLog).inject('/v1/openapi.json');
  t.strictSame(served.json(), checkedIn, '"npm run docs" writes it');
});

void tap.test('the daemon refuses to serve other routes than the listed ones', async (t) => {
  const routes = routesOf(fakeView());
  const spec = { ...ROUTE_SPECS[0]!, path: '/v1/unlisted' };
  t.throws(() => listedRoutes([...routes, { spec, handle: () => 1 }]), /GET \/v1\/unlisted is not in/);
  t.throws(() => listedRoutes(routes.slice(1)), /no feature handles GET \/v1\/status/);
});

void tap.test('refusals are problem details with code and cure', async (t) => {
  const view = fakeView();
  const app = buildApi(routesOf(view), silentLog);
  const big = JSON.stringify({ addresses: ['a'.repeat(2 << 20)] });
  const json = { 'content-type': 'application/json' };
  const cases: [object, number, string][] = [
    [{ url: '/v1/networks/nope' }, 404, 'OVL_NETWORK_NOT_FOUND'],
    [{ url: '/v1/fdb?network=nope' }, 404, 'OVL_NETWORK_NOT_FOUND'],
    [{ url: '/v1/fdb?netwrok=overlay' }, 400, 'OVL_BAD_REQUEST'],
    [{ url: '/v1/fdb?network=a&network=b' }, 400, 'OVL_BAD_REQUEST'],
    [{ url: '/v2/status' }, 404, 'OVL_NO_SUCH_ROUTE'],
    [{ url: `/v1/networks/${'a'.repeat(300)}` }, 414, 'OVL_BAD_REQUEST'],
    [{ url: '/v1/networks/%zz' }, 400, 'OVL_BAD_REQUEST'],
    [{ method: 'DELETE', url: '/v1/status' }, 404, 'OVL_NO_SUCH_ROUTE'],
    [{ method: 'POST', url: '/v1/join' }, 400, 'OVL_BAD_REQUEST'],
    [{ method: 'POST', url: '/v1/join', payload: { addresses: [] } }, 400, 'OVL_BAD_REQUEST'],
    [{ method: 'POST', url: '/v1/join', payload: { addresses: ['a'], x: 1 } }, 400, 'OVL_BAD_REQUEST'],
    [
      { method: 'POST', url: '/v1/join', payload: { addresses: Array(65).fill('a') } },
      400,
      'OVL_BAD_REQUEST',
    ],
    [{ method: 'POST', url: '/v1/join', payload: '{', headers: json }, 400, 'OVL_BAD_REQUEST'],
    [{ method: 'POST', url: '/v1/join', payload: big, headers: json }, 413, 'OVL_BAD_REQUEST'],
    [
      { method: 'POST', url: '/v1/join', payload: 'a', headers: { 'content-type': 'text/csv' } },
      415,
      'OVL_BAD_REQUEST',
    ],
  ];
  for (const [request, status, code] of cases) {
    const response = await app.inject(request);
    t.match(response.headers['content-type'], PROBLEM_TYPE);
    const problem = problemSchema.parse(response.json());
    t.match(problem, { status, code }, JSON.stringify(request).slice(0, 80));
    t.equal(response.statusCode, status);
  }
  t.strictSame(view.joined, [], 'and nothing was done');
});

void tap.test('a request with very many mistakes gets a short refusal', async (t) => {
  const app = buildApi(routesOf(fakeView()), silentLog);
  const refusalOf = async (more: object): Promise<string> => {
    const payload = { ...(BODIES['/v1/attachments'] as object), ...more };
    const { status, detail } = problemSchema.parse(
      (await app.inject({ method: 'POST', url: '/v1/attachments', payload })).json(),
    );
    return `${status} ${detail}`;
  };
  const list = (length: number, entry: unknown): unknown[] => Array.from({ length }, () => entry);
  t.equal(
    await refusalOf({ ports: list(900_000, 0) }),
    '400 ports has 900000 entries, and the limit is 4096',
  );
  t.equal(await refusalOf({ ports: list(200, list(4_000, 0)) }), '400 body has more than 65536 values');
  t.match(await refusalOf({ ports: list(4_096, 0) }), /^400 body\.ports\.0: .{1,1000}; and 4086 more$/);
  t.match(await refusalOf({ ['x'.repeat(1_000_000)]: 0 }), /^400 .{1,400}$/);
  t.equal(
    await refusalOf({ name: 'x'.repeat(2 << 20) }),
    '413 the request is too large: the limit is 2097152 bytes',
  );
});

void tap.test('a failing daemon says so without its inside', async (t) => {
  const view = fakeView();
  const app = buildApi(routesOf(view), silentLog);
  view.failWith = new TypeError('secret inside');
  const unexpected = await app.inject('/v1/status');
  t.match(problemSchema.parse(unexpected.json()), { status: 500, code: 'OVL_INTERNAL' });
  t.notMatch(unexpected.body, /secret/);
  view.failWith = new OverlaydError('OVL_TEST', 'did not work', { hint: 'Try again.' });
  t.match((await app.inject('/v1/status')).json(), { status: 500, code: 'OVL_TEST', hint: 'Try again.' });
});

void tap.test('the socket is 0660 from the start, and gone at the end', async (t) => {
  const daemon = await startFakeDaemon();
  t.equal(statSync(daemon.socket).mode & 0o777, 0o660);
  await daemon.close();
  t.notOk(existsSync(daemon.socket));
});

void tap.test('what is made while a socket comes up can be used without CAP_DAC_OVERRIDE', async (t) => {
  const directory = scratchDirectory();
  for (const mode of [0o600, 0o660]) {
    const path = join(directory, `socket-${mode}`);
    const [inside, file] = [join(directory, `folder-${mode}`), join(directory, `file-${mode}`)];
    const app = {
      listen: async () => {
        mkdirSync(inside, { mode: 0o700 });
        writeFileSync(file, '', { mode: 0o600 });
        writeFileSync(path, '');
        await Promise.resolve();
      },
      close: () => Promise.resolve(),
    };
    await listenOn(app, path, mode);
    const modes = [inside, file, path].map((each) => statSync(each).mode & 0o777);
    t.strictSame(modes, [0o700, 0o600, mode]);
  }
});

void tap.test('a socket that nobody answers on is taken over, a live one is not', async (t) => {
  const daemon = await startFakeDaemon();
  t.teardown(() => daemon.close());
  await t.rejects(startApi(routesOf(fakeView()), daemon.socket, silentLog), {
    code: 'OVL_ALREADY_RUNNING',
    message: new RegExp(daemon.socket),
    hint: /separate socket in .* separate state directory/,
  });
  t.equal((await getStatus(daemon.socket)).statusCode, 200, 'and the other one still answers');

  const directory = scratchDirectory();
  t.teardown(() => rmSync(directory, { recursive: true }));
  const stale = join(directory, 's.sock');
  await leaveStaleSocket(stale);
  t.ok(existsSync(stale), 'left by a daemon that was killed');
  const api = await startApi(routesOf(fakeView()), stale, silentLog);
  t.equal((await getStatus(stale)).statusCode, 200);
  await api.close();
});

void tap.test('a path that is no socket, or not ours to make, is left alone', async (t) => {
  const directory = scratchDirectory();
  t.teardown(() => rmSync(directory, { recursive: true }));
  const file = join(directory, 'file');
  writeFileSync(file, 'precious');
  await t.rejects(startApi(routesOf(fakeView()), file, silentLog), { code: 'OVL_SOCKET_PATH_TAKEN' });
  t.ok(existsSync(file));
  await t.rejects(startApi(routesOf(fakeView()), join(file, 'sock'), silentLog), {
    code: 'OVL_SOCKET_FAILED',
  });
  const long = `/tmp/${'x'.repeat(120)}`;
  await t.rejects(startApi(routesOf(fakeView()), long, silentLog), {
    code: 'OVL_SOCKET_PATH_TOO_LONG',
    exitCode: 2,
  });
  t.notOk(existsSync(long.slice(0, 107)), 'and not cut to what fits');
});

async function getStatus(socket: string): Promise<{ statusCode: number }> {
  const client = new Client('http://overlayd', { socketPath: socket });
  try {
    const { statusCode, body } = await client.request({ method: 'GET', path: '/v1/status' });
    await body.dump();
    return { statusCode };
  } finally {
    await client.destroy();
  }
}

/** Closing a server removes its file, so the file must be moved away meanwhile. */
async function leaveStaleSocket(path: string): Promise<void> {
  const server = createServer();
  await new Promise<void>((resolve) => {
    server.listen(`${path}.live`, resolve);
  });
  renameSync(`${path}.live`, path);
  await new Promise((resolve) => {
    server.close(resolve);
  });
  chmodSync(path, 0o600);
}
