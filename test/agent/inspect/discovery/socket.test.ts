/** The Docker API of a network on its socket, with good, careless and stuck clients. */
import { once } from 'node:events';
import { chmodSync, chownSync, mkdirSync, mkdtempSync, rmSync, statSync } from 'node:fs';
import { connect } from 'node:net';
import type { Socket } from 'node:net';
import { tmpdir } from 'node:os';
import { dirname, join } from 'node:path';
import { setImmediate as tick } from 'node:timers/promises';
import tap from 'tap';
import type { Test } from 'tap';
import { until } from '../../../../agent/demo/process.ts';
import { DiscoverySocket } from '../../../../agent/inspect/discovery/socket.ts';
import { silentLog } from '../../platform/api/fake-view.ts';
import { ViewClient } from './client.ts';
import { Scene } from './scene.ts';

const WAIT_MS = 30_000;

/** `prepare` gets the directory of the socket before the socket is opened. */
async function serve(t: Test, prepare?: (directory: string) => void) {
  const directory = mkdtempSync(join(tmpdir(), 'ovd-view-'));
  const path = join(directory, 'discovery/web/docker.sock');
  prepare?.(dirname(path));
  const scene = new Scene();
  const socket = new DiscoverySocket({
    network: () => scene.network,
    openView: () => scene.openView(),
    onView: () => undefined,
    log: silentLog,
  });
  await socket.listen(path, undefined);
  t.teardown(async () => {
    await socket.close();
    rmSync(directory, { recursive: true });
  });
  const raw = async (text: string): Promise<Socket> => {
    const connection = connect(path).on('error', () => undefined);
    t.teardown(() => void connection.destroy());
    await once(connection, 'connect');
    connection.write(text);
    return connection;
  };
  return { scene, socket, path, raw, client: new ViewClient(path) };
}

const get = (path: string): string => `GET ${path} HTTP/1.1\r\nHost: docker\r\n\r\n`;
const closes = (connection: Socket) =>
  until('the connection is closed', WAIT_MS, () => connection.resume().closed);

await tap.test('a container and the network have exactly these fields', async (t) => {
  const { scene, client } = await serve(t);
  scene.add('one', 'a', { labels: { 'overlayd.host': 'other', rule: 'a=b' }, ports: ['80/tcp'] });
  const Labels = { 'overlayd.host': 'a', 'overlayd.state': 'running', rule: 'a=b' };
  const addresses = {
    IPAddress: '10.1.0.1',
    IPPrefixLen: 16,
    GlobalIPv6Address: 'fd01::1',
    GlobalIPv6PrefixLen: 64,
  };
  const Networks = { web: { NetworkID: scene.network.id, ...addresses } };
  const HostConfig = { NetworkMode: 'web' };
  t.strictSame(await client.json('/v1.24/containers/json?all=1'), [
    {
      Id: 'id_one',
      Names: ['/one'],
      Image: 'app',
      Created: 5,
      Ports: [{ PrivatePort: 80, Type: 'tcp' }],
      Labels,
      State: 'running',
      Status: 'Up (healthy)',
      HostConfig,
      NetworkSettings: { Networks },
    },
  ]);
  for (const key of ['id_one', 'id_o', 'one'])
    t.strictSame(await client.json(`/containers/${key}/json`), {
      Id: 'id_one',
      Name: '/one',
      State: { Status: 'running', Running: true, Health: { Status: 'healthy' } },
      Config: { Image: 'app', Labels, ExposedPorts: { '80/tcp': {} } },
      HostConfig,
      NetworkSettings: { Ports: { '80/tcp': null }, Networks },
    });
  const network = await client.json('/networks/web');
  t.match(network, {
    Id: scene.network.id,
    IPAM: { Config: [{ Subnet: '10.1.0.0/16' }, { Subnet: 'fd01::/64' }] },
  });
  t.notMatch(JSON.stringify(network), 'secret');
  t.strictSame(await client.json('/networks'), [network]);
});

await tap.test('the API filters by label, and refuses everything else', async (t) => {
  const { scene, client } = await serve(t);
  scene.add('one', 'a', { labels: { rule: 'a=b', empty: '' } });
  scene.add('two', 'b', { labels: { rule: 'a' } });
  for (const [label, names] of [
    [['rule'], 'one two'],
    [{ 'rule=a=b': true }, 'one'],
    [['rule=a', 'overlayd.host=b'], 'two'],
    [['empty='], 'one'],
    [['constructor'], ''],
  ] as const)
    t.equal(await client.names({ label }), names, JSON.stringify(label));
  for (const [method, path, status] of [
    ['GET', '/containers/json?filters={"name":["one"]}', 400],
    ['GET', '/containers/json?filters=%7B%', 400],
    ['GET', '/containers/id_/json', 400],
    ['GET', '/containers/three/json', 404],
    ['GET', '/networks/other', 404],
    ...['logs', 'top', 'archive?path=/', 'export', 'attach/ws'].map(
      (each) => ['GET', `/containers/one/${each}`, 404] as const,
    ),
    ...['/images/json', '/volumes', '/v1/status', '/../overlayd.sock'].map(
      (each) => ['GET', each, 404] as const,
    ),
    ['POST', '/containers/one/kill', 403],
    ['DELETE', '/containers/one', 403],
    ['PUT', '/containers/json', 403],
    ...['/_ping', '/events', '/containers/json'].map((each) => ['HEAD', each, 200] as const),
  ] as const)
    t.equal((await client.ask(path, method)).status, status, `${method} ${path}`);
  t.match(await client.json('/v1.52/version'), { ApiVersion: '1.44' });
  t.match(await client.json('/info'), { Swarm: { LocalNodeState: 'inactive' } });
});

await tap.test("a container's user can reach the socket despite the service's umask", async (t) => {
  const umask = process.umask(0o077);
  const { path } = await serve(t).finally(() => process.umask(umask));
  t.strictSame(
    [path, dirname(path), dirname(dirname(path))].map((each) => statSync(each).mode & 0o777),
    [0o666, 0o755, 0o750],
  );
});

await tap.test('a directory of an earlier run stays, and its parent admits no earlier group', async (t) => {
  let inode = 0;
  const { path } = await serve(t, (directory) => {
    mkdirSync(directory, { recursive: true });
    chmodSync(dirname(directory), 0o755);
    if (process.geteuid!() === 0) chownSync(dirname(directory), 4_242, 4_242);
    inode = statSync(directory).ino;
  });
  t.equal(statSync(dirname(path)).ino, inode, "a container's mount stays valid");
  const { mode, uid, gid } = statSync(dirname(dirname(path)));
  t.strictSame([mode & 0o777, uid, gid], [0o750, process.geteuid!(), process.getegid!()]);
});

await tap.test('a client that subscribes after it has listed misses no change', async (t) => {
  const { scene, client } = await serve(t);
  t.equal(await client.names(), '');
  scene.add('one', 'a');
  await until('the view has the container', WAIT_MS, async () => (await client.names()) === 'one');
  const { lines } = await client.events();
  scene.remove('one');
  await until('both events arrive', WAIT_MS, () => lines.length === 2);
  t.strictSame(lines, ['start one', 'die one']);
});

await tap.test('a closing socket refuses lists, but lets a client inspect what it has listed', async (t) => {
  const { scene, socket, client } = await serve(t);
  scene.add('one', 'a');
  await client.names();
  // The socket sees no pause between the requests.
  const nowMs = performance.now();
  const restore = t.capture(performance, 'now', () => nowMs).restore;
  await client.names();
  const closed = socket.close();
  t.equal((await client.ask('/containers/json')).status, 503);
  t.equal((await client.ask('/containers/id_one/json')).status, 200);
  restore();
  await closed;
  await t.rejects(client.ask('/_ping'), { code: 'ENOENT' });
});

await tap.test(
  'a view ends ten minutes after its last client, and the next one gets a new view',
  async (t) => {
    const { scene, socket, client } = await serve(t);
    const hasViewAfter = (minutes: number): boolean => {
      const laterMs = performance.now() + minutes * 60_000;
      const { restore } = t.capture(performance, 'now', () => laterMs);
      socket.dropIdleView();
      restore();
      return socket.view !== undefined;
    };
    const { close } = await client.events();
    t.ok(hasViewAfter(60), 'a stream of events is a client');
    close();
    t.ok(hasViewAfter(5));
    await until('the view ends', WAIT_MS, () => !hasViewAfter(10));
    scene.add('one', 'a');
    t.equal(await client.names(), 'one');
  },
);

await tap.test('stuck clients cost a good one nothing', async (t) => {
  const { scene, socket, client, raw } = await serve(t);
  for (let index = 0; index < 40; index++)
    scene.add(`big${index}`, 'a', { labels: { key: 'x'.repeat(60_000) } });
  await client.names();
  await closes(await raw(get('/containers/json').repeat(100)));

  const idle = await raw('GET /contai');
  for (let count = 0; count < 130; count++) await raw(get('/containers/json'));
  await closes(idle);
  t.equal(await client.names({ label: ['none'] }), '', 'the oldest connection has made room');

  const [stuck, { lines }] = [await raw(get('/events')), await client.events()];
  const rounds = 200;
  for (let round = 0; round < rounds; round++) {
    for (const name of scene.endpoints.keys())
      scene.set(name, { health: round % 2 === 0 ? 'unhealthy' : 'healthy' });
    socket.view!.update();
    while (lines.length < 40 * (round + 1)) await tick();
  }
  await closes(stuck);
  t.equal(lines.length, 40 * rounds);
});
