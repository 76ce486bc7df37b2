/**
 * Services by real engines: a rolling update under load, health checks, `docker stop`, a host that dies,
 * internal networks and containers on several.
 */
import { fileURLToPath } from 'node:url';
import type { Test } from 'tap';
import { ApiClient } from '../../agent/platform/api/client.ts';
import { until } from '../../agent/clients/demo/process.ts';
import { doctorApi } from '../../agent/inspect/doctor/api.ts';
import type { Background } from '../../agent/clients/demo/process.ts';
import { servicesApi } from '../../agent/overlay/services/api.ts';
import { DriverHosts, dockerTest } from './driver-hosts.ts';
import { IMAGE } from './engine.ts';
import type { DockerContainer, Engine } from './engine.ts';
import { IS_SOAK } from '../soak.ts';

const MEMBERS = IS_SOAK ? 10 : 4;
const CONNECTIONS_PER_SECOND = 200;
const CLIENT = fileURLToPath(new URL('connections-child.js', import.meta.url));
const SERVER = fileURLToPath(new URL('graceful-server-child.js', import.meta.url));
const ASK = `
const { Resolver } = require('node:dns').promises;
const resolver = new Resolver({ timeout: 5000, tries: 4 });
resolver.setServers(['127.0.0.11']);
resolver.resolve4(process.argv[1]).catch((error) => [error.code]).then((all) => console.log(all.sort().join(' ')));
`;
/** With the Node of this machine, for the image has none. */
const MOUNTS = ['/usr:/usr:ro', '/lib:/lib:ro', '/lib64:/lib64:ro', `${SERVER}:/server.mjs:ro`].flatMap(
  (mount) => ['-v', mount],
);

interface Connections {
  readonly begun: number;
  readonly over: number;
  readonly overInOrder: number;
  readonly slowestMs: number;
  readonly failed: Readonly<Record<string, number>>;
  readonly answers: Readonly<Record<string, number>>;
}

/**
 * Starts a backend, and waits until it listens. A backend without a health check refuses connections until
 * then. overlayd hides one refusal from a client but not two, so no two backends may start under traffic.
 */
async function serve(engine: Engine, name: string, network: string, ...args: string[]): Promise<void> {
  const options = ['--name', name, '--network', network, ...MOUNTS, ...args];
  await engine.docker('run', '-d', ...options, IMAGE, process.execPath, '/server.mjs', name);
  await until(`${name} listens`, 20_000, async () =>
    (await engine.docker('logs', name)).includes('listening'),
  );
}

async function resolve(from: DockerContainer, name: string): Promise<string> {
  return (await from.exec([process.execPath, '-e', ASK, name])).stdout.trim();
}

function connect(from: DockerContainer, address: string, perSecond = CONNECTIONS_PER_SECOND): Background {
  return from.spawn([process.execPath, CLIENT, address, `${perSecond}`]);
}

function soFar(client: Background): Connections {
  const last = client.log().trimEnd().split('\n').at(-1);
  if (last === undefined || last === '')
    return { begun: 0, over: 0, overInOrder: 0, slowestMs: 0, failed: {}, answers: {} };
  return JSON.parse(last) as Connections;
}

/** Waits until all connections that have begun by now are over. */
async function settled(client: Background): Promise<Connections> {
  const reported = soFar(client).begun;
  const { begun } = await until('the client reports', 30_000, () => {
    const now = soFar(client);
    return now.begun > reported && now;
  });
  return until('connections are over', 30_000, () => {
    const now = soFar(client);
    return now.overInOrder >= begun && now;
  });
}

/** Containers behind a name, with their states, as a host sees them. */
async function statesOn(hosts: DriverHosts, index: number, name: string): Promise<Record<string, string>> {
  const services = await new ApiClient(hosts.daemon(index).socket).ask(servicesApi.list);
  const members = services.find((service) => service.name === name)?.members ?? [];
  return Object.fromEntries(members.map(({ container, state = '' }) => [container, state]));
}

async function isSeen(hosts: DriverHosts, name: string, container: string, state: string): Promise<number> {
  const began = performance.now();
  await until(`${container} is ${state}`, 20_000, async () => {
    return (await statesOn(hosts, 0, name))[container] === state;
  });
  return Math.round(performance.now() - began);
}

/** Allows a server to exit once it is stopped and idle. Its exit may interrupt this command. */
async function release(engine: Engine, container: string): Promise<void> {
  await engine.tryDocker('exec', container, 'mkdir', '/tmp/drained');
}

async function rollingUpdate(t: Test, hosts: DriverHosts, client: DockerContainer): Promise<Background> {
  const [a, b] = [hosts.engine(0), hosts.engine(1)];
  const engineOf = (i: number): Engine => (i % 2 === 0 ? a : b);
  const run = (i: number, version: number): Promise<void> =>
    serve(engineOf(i), `web-${i}-v${version}`, 'blue', '--network-alias', 'web');
  const all = Array.from({ length: MEMBERS }, (_, i) => i);
  await Promise.all(
    [0, 1].map(async (half) => {
      for (const i of all.filter((each) => each % 2 === half)) await run(i, 1);
    }),
  );
  await until(
    'all are known',
    20_000,
    async () => Object.keys(await statesOn(hosts, 0, 'web')).length === MEMBERS,
  );
  const address = await resolve(client, 'web');
  const listed = await new ApiClient(hosts.daemon(0).socket).ask(servicesApi.list);
  t.strictSame([address], listed.find(({ name }) => name === 'web')?.addresses, 'one address for all');
  const connections = connect(client, address);
  await until('all answer', 20_000, () => Object.keys(soFar(connections).answers).length === MEMBERS);
  // A server exits after one idle second. Only the soak suite relies on the client's host being quicker than
  // that.
  const stop = async (i: number): Promise<void> => {
    const name = `web-${i}-v1`;
    if (IS_SOAK) await release(engineOf(i), name);
    const stopping = engineOf(i).docker('stop', '-t', '120', name);
    if (!IS_SOAK) {
      await isSeen(hosts, 'web', name, 'draining');
      await settled(connections);
      await release(engineOf(i), name);
    }
    await stopping;
  };
  let stopped = Promise.resolve();
  for (const i of all) {
    await run(i, 2);
    // A connection that this backend has refused must not meet the next new one with its repeated SYN.
    await settled(connections);
    await stopped;
    stopped = stop(i);
  }
  await stopped;
  await until('all new ones have answered', 20_000, () => {
    const { answers } = soFar(connections);
    return all.every((i) => answers[`web-${i}-v2`] !== undefined);
  });
  const { begun, slowestMs, failed } = await settled(connections);
  const report = `the slowest took ${slowestMs} ms, and the failures are ${JSON.stringify(failed)}`;
  t.strictSame(failed, {}, `none of ${begun} connections fails: ${report}`);
  t.equal(await resolve(client, 'web'), address, 'the address is the same');
  return connections;
}

dockerTest('services stay while containers come and go', async (t) => {
  const hosts = await DriverHosts.start(t, { hosts: 2 });
  const [a, b] = [hosts.engine(0), hosts.engine(1)];
  await hosts.createNetwork('blue', ['--subnet', '10.55.0.0/16']);
  await hosts.createNetwork('inner', ['--subnet', '10.56.0.0/16'], ['--internal']);
  const client = await a.run('client', 'blue');
  await a.docker('network', 'connect', 'inner', 'client');

  let connections: Background | undefined;
  await t.test(`${MEMBERS} backends are replaced one by one under new connections`, async (sub) => {
    connections = await rollingUpdate(sub, hosts, client);
  });

  await t.test('an internal network, for a container on two', async (sub) => {
    for (const [i, engine] of hosts.engines.entries())
      await serve(engine, `api-${i}`, 'inner', '--network-alias', 'api');
    await until(
      'both are known',
      20_000,
      async () => Object.keys(await statesOn(hosts, 0, 'api')).length === 2,
    );
    const address = await resolve(client, 'api');
    sub.match(address, /^10\.56\.(17[6-9]|18\d|19[01])\.\d+$/);
    const asked = connect(client, address, 20);
    await until('both answer', 20_000, () => Object.keys(soFar(asked).answers).length === 2);
    sub.strictSame((await settled(asked)).failed, {});
    await asked.stop();
  });

  await t.test('a health check that fails, and docker stop', async (sub) => {
    const check = [
      '--health-cmd',
      '[ ! -e /tmp/sick ]',
      '--health-interval',
      '500ms',
      '--health-retries',
      '1',
    ];
    await serve(b, 'sick', 'blue', '--label', 'overlayd.service=checked', ...check);
    await serve(b, 'well', 'blue', '--label', 'overlayd.service=checked');
    await isSeen(hosts, 'checked', 'sick', 'healthy');
    const address = await resolve(client, 'checked');
    const asked = connect(client, address, 20);
    await until('both answer', 20_000, () => Object.keys(soFar(asked).answers).length === 2);
    await b.docker('exec', 'sick', 'mkdir', '/tmp/sick');
    await isSeen(hosts, 'checked', 'sick', 'unhealthy');
    await asked.stop();
    const later = connect(client, address, 50);
    await until('it is answered', 20_000, () => soFar(later).over > 50);
    sub.strictSame(Object.keys(soFar(later).answers), ['well'], 'none but who is well gets connections');
    sub.strictSame(soFar(later).failed, {});
    await later.stop();
    const stopped = b.docker('stop', '-t', '120', 'well');
    const ms = await isSeen(hosts, 'checked', 'well', 'draining');
    sub.comment(`the other host knew ${ms} ms after docker stop`);
    await release(b, 'well');
    await stopped;
    await until('the doctor reports that it has no healthy backend', 20_000, async () => {
      const findings = await new ApiClient(hosts.daemon(0).socket).ask(doctorApi.findings);
      return findings.some(({ check: name, what }) => name === 'services' && what.includes('"checked"'));
    });
  });

  await t.test('a host that dies', async (sub) => {
    await b.cutPower();
    const ms = await isSeen(hosts, 'web', 'web-1-v2', 'gone');
    await connections!.stop();
    const later = connect(client, await resolve(client, 'web'));
    await until('it is answered', 20_000, () => soFar(later).over > 200);
    const { failed, answers } = await settled(later);
    sub.strictSame(failed, {}, `known after ${ms} ms`);
    sub.strictSame(
      Object.keys(answers).sort(),
      Array.from({ length: MEMBERS / 2 }, (_, i) => `web-${2 * i}-v2`),
    );
    await later.stop();
  });
});
