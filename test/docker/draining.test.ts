/**
 * Replaces the only container of a service under steady requests, as a deployment does: start the new one,
 * drain the old one, and stop it. The server exits at once at SIGTERM, and no client repeats a request.
 */
import { dirname, join } from 'node:path';
import type { Test } from 'tap';
import { Background, until } from '../../agent/clients/demo/process.ts';
import { testbedProblem } from '../../agent/clients/demo/testbed.ts';
import { drainContainers, resumeContainers } from '../../agent/commands/draining/client.ts';
import { servicesApi } from '../../agent/overlay/services/api.ts';
import type { Service } from '../../agent/overlay/services/schemas.ts';
import { ApiClient } from '../../agent/platform/api/client.ts';
import { rootTest } from '../netns/support/guard.ts';
import { DriverHosts } from './driver-hosts.ts';
import { IMAGE, engineProblem } from './engine.ts';
import type { DockerContainer } from './engine.ts';
import { HttpTraffic, PLAIN_SERVER, streamsTo } from './http-traffic.ts';
import { IMAGES, prepareImage, programsProblem } from './proxy-images.ts';

const WAIT_MS = 60_000;
const MESH_PORT = 8080;
const VIP = '--label=overlayd.endpoint=vip';
const CHECKED = [`--health-cmd=${PLAIN_SERVER.healthCheck}`, '--health-interval=1s', '--health-retries=60'];
const COMPLETE = { remaining: 0, unconfirmed: [], unobserved: [] };

class Scene {
  readonly hosts: DriverHosts;

  constructor(hosts: DriverHosts) {
    this.hosts = hosts;
  }

  api(host: number): ApiClient {
    return new ApiClient(this.hosts.daemon(host).socket);
  }

  /** Creates a backend of `app`, and returns its ID. */
  create(host: number, name: string, ...more: string[]): Promise<string> {
    const flags = [
      ...`--name ${name} --hostname ${name}-host --network web --network-alias app -p ${MESH_PORT}:80`.split(
        ' ',
      ),
      '--label=traefik.enable=true',
      '--label=traefik.http.routers.app.rule=PathPrefix(`/`)',
      '--label=traefik.http.services.app.loadbalancer.server.port=80',
      ...PLAIN_SERVER.volumes.map((volume) => `--volume=${volume}`),
    ];
    return this.hosts.engine(host).docker('create', ...flags, ...more, IMAGE, ...PLAIN_SERVER.command(name));
  }

  /** Waits only for Docker, as a deployment does. */
  async start(host: number, name: string): Promise<void> {
    const engine = this.hosts.engine(host);
    await engine.docker('start', name);
    await until(`${name} is ready`, WAIT_MS, async () => {
      const { Health } = (await engine.inspect(name)).State;
      return Health ? Health.Status === 'healthy' : (await engine.docker('logs', name)).includes('listening');
    });
  }

  async retire(t: Test, host: number, id: string): Promise<void> {
    const startMs = performance.now();
    const result = await drainContainers(this.api(host), [id], {
      timeoutMs: WAIT_MS,
      keepsServing: (name) => name === 'app',
    });
    await this.hosts.engine(host).docker('stop', id);
    t.strictSame(
      result,
      COMPLETE,
      `the drain is complete (${Math.round(performance.now() - startMs)} ms with the stop)`,
    );
  }

  async service(host: number, name: string): Promise<Service | undefined> {
    return (await this.api(host).ask(servicesApi.show, { parameters: { name } }))[0];
  }

  async untilState(name: string, state: string): Promise<void> {
    for (const host of [0, 1])
      await until(
        `host ${host} sees that ${name} is ${state}`,
        WAIT_MS,
        async () => (await this.service(host, name))?.members[0]?.state === state,
      );
  }

  async startTraefik(): Promise<DockerContainer> {
    const engine = this.hosts.engine(0);
    const view = join(dirname(this.hosts.daemon(0).socket), 'discovery', 'web');
    await engine.docker(...(await prepareImage('traefik', engine.host.scratch)));
    await engine.docker(
      ...`run -d --name traefik --network web -v ${view}:/view:ro ${IMAGES.traefik.name}`.split(' '),
      '--providers.docker.endpoint=unix:///view/docker.sock',
      '--providers.docker.exposedbydefault=false',
      '--entrypoints.http.address=:80',
      '--global.checknewversion=false',
    );
    return engine.container('traefik', 'web');
  }
}

const problem = testbedProblem()?.message ?? engineProblem() ?? programsProblem(['traefik']);

rootTest('draining', problem, async (t) => {
  const hosts = await DriverHosts.start(t, { hosts: 2 });
  await hosts.createNetwork('web', [], ['--opt', 'mesh', '--opt', 'discovery']);
  const scene = new Scene(hosts);
  const drain = (host: number, ...words: string[]) =>
    hosts.daemon(host).client('services', 'drain', ...words);

  const first = await scene.create(1, 'first', VIP, ...CHECKED);
  const [traefik] = await Promise.all([
    scene.startTraefik(),
    scene.start(1, 'first'),
    hosts.engine(1).run('other', 'web'),
  ]);
  await scene.untilState('first', 'healthy');
  const [vip] = await until('the alias has a virtual IP', WAIT_MS, async () => {
    const { addresses = [] } = (await scene.service(0, 'app')) ?? {};
    return addresses.length > 0 && addresses;
  });

  await t.test('the label gives only the alias a virtual IP, and declares no replicas', async (sub) => {
    for (const name of ['first', 'first-host'])
      sub.equal((await scene.service(0, name))?.mode, undefined, name);
    const twin = await hosts
      .engine(0)
      .tryDocker('run', '-d', '--name', 'first', '--network', 'web', VIP, IMAGE);
    sub.match(twin.stderr, /already/);
    await hosts.engine(0).docker('rm', '-f', 'first');
  });

  await t.test('the command refuses the last backend, and names the host of a container', async (sub) => {
    const [last, elsewhere, unknown] = await Promise.all([
      drain(1, 'app'),
      drain(0, 'app'),
      drain(0, 'none'),
    ]);
    sub.match(last, { status: 1, stderr: /"app" in network "web" has no other serving backend.*--force/s });
    sub.match(elsewhere, { status: 1, stderr: `on the host of the container: ${hosts.host(1).name}.` });
    sub.match(unknown, { status: 1, stderr: 'no container of this host is named "none"' });
    sub.equal((await scene.service(1, 'first'))?.members[0]?.state, 'healthy');

    sub.match(await drain(1, 'app', '--force', '--network', 'web'), {
      status: 0,
      stdout: 'first is drained\n',
    });
    sub.equal((await scene.service(0, 'first'))?.members[0]?.state, 'draining');
    sub.strictSame(JSON.parse((await drain(1, 'first', '--undo', '-o', 'json')).stdout), {
      containers: ['first'],
      unconfirmed: [],
    });
    sub.equal((await scene.service(0, 'first'))?.members[0]?.state, 'healthy');
  });

  const clients = [
    new HttpTraffic(t, (argv) => traefik.spawn(argv), [
      ...streamsTo('the virtual IP', `http://${vip}/`),
      ...streamsTo('Traefik', 'http://127.0.0.1/'),
    ]),
    new HttpTraffic(
      t,
      (argv) => new Background(hosts.host(1).inside(argv)),
      streamsTo('a mesh port', `http://${hosts.host(0).ipv4}:${MESH_PORT}/`),
    ),
  ];
  const outcomes = async (server: string): Promise<{ failures: string[]; servers: string[] }> => {
    await Promise.all(clients.map((client) => client.reaches(server)));
    const all = await Promise.all(clients.map((client) => client.outcomes()));
    return {
      failures: all.flatMap(({ failures }) => failures),
      servers: [...new Set(all.flatMap(({ servers }) => servers))],
    };
  };
  // Traefik responds with 404 until it has read the containers.
  await outcomes('first');

  const second = await scene.create(0, 'second', '--label=overlayd.service=app', ...CHECKED);
  await t.test('a move to another host, and to the label of a service, fails no request', async (sub) => {
    await scene.start(0, 'second');
    await scene.retire(sub, 1, first);
    sub.strictSame(await outcomes('second'), { failures: [], servers: ['first', 'second'] });
  });

  await t.test(
    'a container without a health check is held back, and replaces one on its host',
    async (sub) => {
      const third = await scene.create(0, 'third', VIP);
      await scene.api(0).ask(servicesApi.drain, { body: { containers: [third] } });
      await scene.start(0, 'third');
      await scene.untilState('third', 'draining');
      sub.strictSame(await outcomes('second'), { failures: [], servers: ['second'] });

      sub.strictSame(await resumeContainers(scene.api(0), [third]), { unconfirmed: [] });
      await scene.retire(sub, 0, second);
      sub.strictSame(await outcomes('third'), { failures: [], servers: ['second', 'third'] });
      sub.strictSame((await scene.service(1, 'app'))?.addresses, [vip], 'the virtual IP has stayed');
    },
  );
  await Promise.all(clients.map((client) => client.stop()));

  await t.test('a request that outlasts the timeout is reported, and is not reset', async (sub) => {
    const slow = { title: 'back to back', url: `http://${vip}/?ms=4000`, isKept: true, pauseMs: 0 };
    const client = new HttpTraffic(sub, (argv) => traefik.spawn(argv), [slow]);
    await client.reaches('third');
    const late = await drain(0, 'third', '--force', '--timeout', '2s');
    sub.match(late, { status: 1, stdout: 'third is still draining\n', stderr: /connections? still in use/ });
    sub.strictSame(await client.outcomes(), { failures: [], servers: ['third'] });
  });

  await t.test('a mark outlasts the daemon, and ends with the run of its container', async (sub) => {
    await scene.api(0).ask(servicesApi.drain, { body: { containers: [second] } });
    await hosts.stopDaemon(0);
    await hosts.restartDaemon(0);
    await scene.start(0, 'second');
    await scene.untilState('second', 'draining');
    sub.equal((await scene.service(0, 'third'))?.members[0]?.state, 'draining');

    await hosts.engine(0).docker('restart', 'second', 'third');
    await scene.untilState('third', 'running');
    await until(
      'second is healthy',
      WAIT_MS,
      async () => (await hosts.engine(0).inspect('second')).State.Health?.Status === 'healthy',
    );
    await scene.untilState('second', 'draining');
    sub.match(
      await drain(0, 'second', '--undo'),
      { status: 0 },
      'a mark from before the start needs an undo',
    );
    await hosts.engine(0).docker('restart', 'second');
    await scene.untilState('second', 'healthy');
  });
});
