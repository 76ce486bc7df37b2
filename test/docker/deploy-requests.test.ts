/**
 * `overlayd deploy` updates and moves a service under steady requests. The server exits at once at SIGTERM,
 * and no client repeats a request.
 */
import { dirname, join } from 'node:path';
import tap from 'tap';
import { Background, until } from '../../agent/clients/demo/process.ts';
import { findProgram } from '../programs.ts';
import { DeployBed, deployTest } from './deploy-bed.ts';
import { DeployedProject, checkedBy } from './deploy-project.ts';
import { IMAGE } from './engine.ts';
import { HttpTraffic, PLAIN_SERVER, streamsTo } from './http-traffic.ts';
import { IMAGES, prepareImage } from './proxy-images.ts';

tap.setTimeout(1_200_000);

const WAIT_MS = 120_000;
const MESH_PORT = 8080;
const NGINX_CONF = `
daemon off; master_process off; user root root; pid /tmp/pid; error_log stderr;
events {}
http {
  access_log off;
  ${['client_body', 'proxy', 'fastcgi', 'uwsgi', 'scgi'].map((name) => `${name}_temp_path /tmp;`).join(' ')}
  server { listen 80; location / { proxy_pass http://app; proxy_next_upstream off; } }
}`;

const app = (release: string, hosts: string[], more: object = {}): object => ({
  image: IMAGE,
  'x-hosts': hosts,
  command: PLAIN_SERVER.command(release),
  volumes: PLAIN_SERVER.volumes,
  healthcheck: { ...checkedBy(PLAIN_SERVER.healthCheck), interval: '1s', retries: 100 },
  ports: [`${MESH_PORT}:80`],
  restart: 'always',
  // This is also the limit of a drain, which a busy machine must not reach.
  stop_grace_period: '100s',
  labels: {
    'traefik.enable': 'true',
    'traefik.http.routers.app.rule': 'PathPrefix(`/`)',
    'traefik.http.services.app.loadbalancer.server.port': '80',
  },
  ...more,
});

deployTest('a deployment fails no request', async (t) => {
  const bed = await DeployBed.start(t, { hosts: 2 });
  const a = bed.engine('a');
  await a.docker(...(await prepareImage('traefik', a.host.scratch)));

  const project = new DeployedProject(bed, 'shop');
  const view = '/run/overlayd/discovery';
  await bed.sh('a', `ln -sT ${join(dirname(bed.hosts.daemon(0).socket), 'discovery')} ${view}`);
  const proxies = {
    traefik: {
      image: IMAGES.traefik.name,
      volumes: [`${view}/shop:/view:ro`],
      command: [
        '--providers.docker.endpoint=unix:///view/docker.sock',
        '--providers.docker.exposedbydefault=false',
        '--entrypoints.http.address=:80',
        '--global.checknewversion=false',
      ],
    },
    nginx: {
      image: IMAGE,
      command: [findProgram('nginx'), '-e', 'stderr', '-c', '/nginx.conf'],
      volumes: [
        ...PLAIN_SERVER.volumes.slice(0, 3),
        './nginx.conf:/nginx.conf:ro',
        './users:/etc/passwd:ro',
        './users:/etc/group:ro',
      ],
      // It resolves the name once, and exits if that fails.
      restart: 'on-failure',
      healthcheck: { ...checkedBy(PLAIN_SERVER.healthCheck), interval: '2s', retries: 100 },
      depends_on: ['app'],
    },
  };
  const top = {
    'x-hosts': ['a'],
    networks: { default: { driver_opts: { mesh: 'true', discovery: 'true' } } },
  };
  const release = (service: object): void => project.save({ app: service, ...proxies }, top);
  project.shell.save('nginx.conf', NGINX_CONF);
  project.shell.save('users', 'root:x:0:0::/:/bin/sh\n');
  release(app('v1', ['b']));
  await project.deploy();

  const [traefik, nginx] = await Promise.all(
    ['traefik', 'nginx'].map((name) => a.container(`shop-${name}-1`, 'shop')),
  );
  const [vip] = (await project.exec('nginx', 'busybox nslookup -type=a app')).match(/[\d.]+$/)!;
  const clients = [
    new HttpTraffic(t, (argv) => nginx!.spawn(argv), [
      ...streamsTo('the virtual IP', `http://${vip}/`),
      ...streamsTo('Traefik', `http://${traefik!.ipv4}/`),
      ...streamsTo('nginx', 'http://127.0.0.1/').slice(0, 2),
    ]),
    new HttpTraffic(
      t,
      (argv) => new Background(bed.engine('laptop').host.inside(argv)),
      streamsTo('a mesh port', `http://${a.host.ipv4}:${MESH_PORT}/`),
    ),
  ];
  const outcomes = async (last: string): Promise<object> => {
    await Promise.all(clients.map((client) => client.reaches(last)));
    const all = await Promise.all(clients.map((client) => client.outcomes()));
    return {
      failures: all.flatMap(({ failures }) => failures),
      servers: [...new Set(all.flatMap(({ servers }) => servers))].sort(),
    };
  };
  await outcomes('v1');

  await t.test('an update of the only container', async (sub) => {
    release(app('v2', ['b']));
    sub.strictSame(await project.deploy(), ['replace app b']);
    sub.strictSame(await outcomes('v2'), { failures: [], servers: ['v1', 'v2'] });
  });

  await t.test('an unhealthy release gets no request', async (sub) => {
    const before = await project.containers();
    const test = `${PLAIN_SERVER.healthCheck} && echo ' is broken'; exit 1`;
    release(app('bad', ['b'], { healthcheck: { ...checkedBy(test), start_period: '8s' } }));
    const { status, stderr } = await project.attempt();
    sub.equal(status, 1);
    sub.match(
      stderr,
      /service "app" on host b is unhealthy\n.*check printed:\n +bad is broken\n.*log ends with:\n +listening/,
    );
    sub.strictSame(await project.containers(), before);
    sub.strictSame(await outcomes('v2'), { failures: [], servers: ['v2'] });
  });

  await t.test('a release without a health check that crashes gets no request', async (sub) => {
    const before = await project.containers();
    const command = ['sh', '-c', `timeout 3 ${PLAIN_SERVER.command('bad').join(' ')}; echo crashed; exit 3`];
    const deploy = { update_config: { order: 'start-first', monitor: '1m' } };
    release(app('bad', ['b'], { healthcheck: undefined, command, deploy }));
    sub.match(await project.attempt(), { status: 1, stderr: /has exited[^]*crashed/ });
    sub.strictSame(await project.containers(), before);
    sub.strictSame(await outcomes('v2'), { failures: [], servers: ['v2'] });
  });

  await t.test('a move to a host on which Compose would choose the same name', async (sub) => {
    const [old] = await project.containers('app');
    await bed.engine('b').docker('rename', old!.id, 'shop-app-1');
    release(app('v3', ['a']));
    sub.strictSame(await project.deploy(), ['create app a', 'remove app b']);
    sub.equal(await project.places('app'), 'a running');
    sub.strictSame(await outcomes('v3'), { failures: [], servers: ['v2', 'v3'] });
  });

  await t.test('a run that is killed while it drains, and the run that completes it', async (sub) => {
    release(app('v4', ['a', 'b']));
    const killed = project.shell.spawn('overlayd deploy --yes');
    await until('the run drains', WAIT_MS, () => killed.process.log().includes('draining'));
    await killed.kill('KILL');
    await until('the lock has ended', WAIT_MS, async () => (await project.attempt()).status === 0);
    sub.equal(await project.places('app'), 'a running, b running');
    sub.strictSame(await outcomes('v4'), { failures: [], servers: ['v3', 'v4'] });
  });

  await t.test('the step back to one host, without a health check', async (sub) => {
    const deploy = { update_config: { order: 'start-first', monitor: '10s' } };
    release(app('v5', ['b'], { healthcheck: undefined, deploy }));
    sub.strictSame(await project.deploy(), ['replace app b', 'remove app a']);
    sub.strictSame(await outcomes('v5'), { failures: [], servers: ['v4', 'v5'] });
  });
});
