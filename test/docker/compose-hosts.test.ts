/**
 * `overlayd compose` and `overlayd wait --for service=NAME` on two Docker hosts, with the files and
 * commands that the guides of 0.8.0 had. One host has Compose 2, and the other the newest Compose.
 */
import tap from 'tap';
import type { Test } from 'tap';
import { until } from '../../agent/clients/demo/process.ts';
import { testbedProblem } from '../../agent/clients/demo/testbed.ts';
import {
  COMPOSE_1,
  COMPOSE_2,
  ComposeShell,
  NEWEST_COMPOSE,
  composeProblem,
  printed,
} from '../netns/support/commands/compose-shell.ts';
import { rootTest } from '../netns/support/guard.ts';
import { withSoak } from '../soak.ts';
import { DriverHosts } from './driver-hosts.ts';
import { DOCKER, IMAGE, engineProblem, serving } from './engine.ts';
import type { Engine } from './engine.ts';

tap.setTimeout(1_200_000);

const WAIT_MS = 60_000;
/** The imitation of PostgreSQL is healthy once this directory exists. */
const READY = '/tmp/ready';

const PROJECT = `name: shop
x-hosts: [a]
services:
  db:
    image: postgres
    environment: { POSTGRES_PASSWORD: secret }
    healthcheck: { test: [CMD, pg_isready, -h, localhost], interval: 1s }
  web: { image: nginx, x-hosts: [a, b] }
`;
const STACK_FILE = `services:
  db:
    image: redis
    restart: always
    networks: [back]
    deploy: { endpoint_mode: dnsrr, placement: { constraints: [node.hostname == a] } }
  web: { image: nginx, restart: always, networks: [front, back], ports: ['8080:80'], x-hosts: [a, b] }
  agent: { image: prom/node-exporter, restart: always, networks: [back], deploy: { mode: global } }
networks:
  front: { driver: overlay }
  back: { driver: overlay, internal: true }
`;

interface Bed {
  readonly hosts: DriverHosts;
  readonly a: ComposeShell;
  readonly b: ComposeShell;
}

/** Each image of the guides serves its own name. */
async function addImages(engine: Engine): Promise<void> {
  const script = `printf '#!/bin/sh\\ntest -d ${READY}\\n' >/bin/pg_isready; busybox chmod +x /bin/pg_isready`;
  const flags = ['--name', 'base', '--network', 'none', '--stop-signal', 'SIGKILL'];
  await engine.docker('run', ...flags, IMAGE, 'sh', '-c', script);
  for (const image of ['postgres', 'nginx', 'redis', 'prom/node-exporter'])
    await engine.docker('commit', '-c', `CMD ${JSON.stringify(serving(image))}`, 'base', image);
  await engine.docker('rm', 'base');
}

/** The files call the hosts a and b. */
function saveOnBoth({ a, b }: Bed, name: string, text: string): void {
  const renamed = text.replaceAll(/(?:x-hosts|constraints): \[.*?\]/g, (list) =>
    list.replace(/\ba\b/, 'h1').replace(/\bb\b/, 'h2'),
  );
  for (const shell of [a, b]) shell.save(name, renamed);
}

/** A network must have reached both engines before Compose can use it. */
async function createNetwork(bed: Bed, name: string, flags = ''): Promise<void> {
  await bed.a.must(`overlayd networks create ${name} ${flags}`);
  await untilDockerHas(bed, name);
}

async function untilDockerHas({ hosts }: Bed, network: string): Promise<void> {
  for (const engine of hosts.engines)
    await until(`Docker has ${network}`, WAIT_MS, () =>
      engine.query<object>(`/networks/${network}`).catch(() => undefined),
    );
}

/** The containers of each host, including the stopped ones. */
function containers({ hosts }: Bed): Promise<string[]> {
  return Promise.all(
    hosts.engines.map(async (engine) =>
      (await engine.docker('ps', '-a', '--format', '{{.Names}}')).split('\n').sort().join(' '),
    ),
  );
}

async function onBoth({ a, b }: Bed, line: string): Promise<void> {
  for (const shell of [a, b]) await shell.must(line);
}

async function untilPrints(shell: ComposeShell, line: string, expected: RegExp): Promise<void> {
  await until(`${line} prints ${expected}`, WAIT_MS, async () =>
    expected.test((await shell.run(line)).stdout),
  );
}

async function checkPlacement(t: Test, bed: Bed): Promise<void> {
  const { a, b } = bed;
  saveOnBoth(bed, 'compose.yaml', PROJECT);
  await a.must('overlayd compose');
  t.match(await a.run('docker compose up -d'), { status: 1 }, 'Compose needs the network');
  t.strictSame(await containers(bed), ['', ''], 'nothing has started');
  await createNetwork(bed, 'shop');
  await onBoth(bed, 'overlayd compose && docker compose up -d');
  t.strictSame(await containers(bed), ['shop-db-1 shop-web-1', 'shop-web-1']);

  const shortWait = 'overlayd wait --for service=db --timeout 1s 2>&1';
  await untilPrints(b, shortWait, /"shop-db-1" on h1 is (starting|unhealthy)/);
  const waiting = b.must(
    'overlayd wait --for service=db --network shop --timeout 2m && docker compose up -d',
  );
  await a.must(`docker compose exec -T db mkdir ${READY}`);
  await waiting;
  t.match(await b.run('docker compose exec -T web wget -qO- http://db/'), { stdout: 'postgres' });
  await untilPrints(
    b,
    `${shortWait} --network overlay`,
    /No container named "db" was found on network "overlay"/,
  );
  await untilPrints(b, 'overlayd services --no-header', /^shop +web +vip +\S+ +h[12], h[12]/m);
  t.notMatch((await b.run('overlayd doctor')).stdout, 'duplicate-name', 'the replicas are declared');

  // The database moves from a to b.
  saveOnBoth(bed, 'compose.yaml', PROJECT.replace('x-hosts: [a]', 'x-hosts: [b]'));
  t.match((await b.must('overlayd compose')).stderr, 'service "db" still runs on h1');
  await a.must(printed((await a.must('overlayd compose')).stderr, /still runs on h1.*"(docker .*?)"/));
  await b.must('docker compose up -d');
  t.strictSame(await containers(bed), ['shop-web-1', 'shop-db-1 shop-web-1']);
  await until('the warning ends', WAIT_MS, async () => (await a.must('overlayd compose')).stderr === '');
  await onBoth(bed, 'docker compose down');

  saveOnBoth(bed, 'compose.yaml', 'services: { db: { image: postgres }, web: { image: nginx } }');
  saveOnBoth(bed, 'hosts.yaml', 'x-hosts: [a]\nservices: { web: { x-hosts: [a, b] } }');
  await a.must('overlayd compose -f compose.yaml -f hosts.yaml && docker compose up -d');
  t.strictSame(await containers(bed), ['shop-db-1 shop-web-1', '']);
  await b.must('overlayd wait --for service=DB --timeout 1m');
  t.pass('a host without a container on the network finds the service');
  await a.must('docker compose down');
}

/** Each host has services that the other one lacks, so both versions of Compose meet every case. */
async function checkPlainCommands(t: Test, bed: Bed): Promise<void> {
  const servicesOf = (host: string, other: string): string => `
  db-${host}: { image: nginx, x-hosts: ${host}, container_name: db-${host}, volumes: ['/data'], healthcheck: { test: [CMD, sleep, '0'], interval: 1s } }
  many-${host}: { image: only-${host}, x-hosts: ${host}, deploy: { replicas: 2 } }
  side-${host}: { image: nginx, x-hosts: ${host}, command: sleep 999, network_mode: 'service:db-${host}', pid: 'service:db-${host}', volumes_from: [db-${host}] }
  web-${host}: { image: nginx, x-hosts: ${host}, links: [db-${other}], depends_on: { db-${other}: { condition: service_healthy } } }`;
  saveOnBoth(bed, 'compose.yaml', `services:${servicesOf('h1', 'h2')}${servicesOf('h2', 'h1')}\n`);
  for (const engine of bed.hosts.engines) await engine.docker('tag', 'nginx', `only-${engine.host.name}`);
  await onBoth(bed, 'overlayd compose');

  const expected = ['h1', 'h2'].map(
    (host) => `db-${host} shop-many-${host}-1 shop-many-${host}-2 shop-side-${host}-1 shop-web-${host}-1`,
  );
  const verbs = [
    'create',
    'start',
    'up -d --wait',
    'up -d web-h1 web-h2',
    'run --rm web-HOST sleep 0',
    'restart web-h1 web-h2',
  ];
  for (const verb of verbs) {
    await bed.a.must(`docker compose ${verb.replace('HOST', 'h1')}`);
    await bed.b.must(`docker compose ${verb.replace('HOST', 'h2')}`);
    t.strictSame(await containers(bed), expected, verb);
  }
  const { stderr } = await bed.a.must('overlayd compose');
  await bed.a.must(printed(stderr, /"(overlayd wait --for service=db-h2.*?)"/));
  await onBoth(bed, 'docker compose down');
}

/** Each host has the volume, the network and the files only for its own service. */
async function checkOwnNeeds(t: Test, bed: Bed): Promise<void> {
  const serviceOf = (host: string): string => `
  db-${host}:
    { x-hosts: ${host}, image: nginx, env_file: ${host}/env, volumes: ['data-${host}:/data'], networks: [default, lan-${host}], secrets: [${host}], configs: [${host}] }
  app-${host}: { x-hosts: ${host}, build: ${host}, profiles: [built], depends_on: [db-h1, db-h2] }`;
  const each = (entry: (host: string) => string): string => `{ ${entry('h1')}, ${entry('h2')} }`;
  const files = each((host) => `${host}: { file: ${host}/env }`);
  const project = `services:${serviceOf('h1')}${serviceOf('h2')}
volumes: ${each((host) => `data-${host}: { external: true }`)}
networks: ${each((host) => `lan-${host}: { external: true }`)}
secrets: ${files}
configs: ${files}
`;
  saveOnBoth(bed, 'compose.yaml', project);
  for (const [host, shell] of Object.entries({ h1: bed.a, h2: bed.b })) {
    shell.save(`${host}/env`, 'PASSWORD=secret\n');
    shell.save(`${host}/Dockerfile`, 'FROM nginx\n');
    await shell.must(`docker volume create data-${host} && docker network create lan-${host}`);
    await shell.must(`docker tag nginx shop-app-${host}`);
  }
  await onBoth(bed, 'overlayd compose && docker compose --profile built up -d');
  const expected = ['h1', 'h2'].map((host) => `shop-app-${host}-1 shop-db-${host}-1`);
  t.strictSame(await containers(bed), expected);

  for (const [other, shell] of Object.entries({ h2: bed.a, h1: bed.b })) {
    const { stderr } = await shell.run(`docker compose up -d --scale db-${other}=1`);
    t.match(stderr, 'service-of-another-host', 'a flag does not start an empty copy');
    await shell.must('docker compose up -d');
  }
  t.strictSame(await containers(bed), expected);
  await onBoth(bed, 'docker compose --profile built down');
}

/** Release 0.8.0 left the keys of another host's service in place. */
async function checkFormerOverride(t: Test, bed: Bed): Promise<void> {
  const project = `services:
  db-h1: { image: nginx, x-hosts: h1, depends_on: [db-h2] }
  db-h2: { image: nginx, x-hosts: h2, volumes: [/data] }
  web: { image: nginx, x-hosts: h2, depends_on: [db-h1] }
`;
  saveOnBoth(bed, 'compose.yaml', project);
  await onBoth(bed, 'overlayd compose');
  for (const shell of [bed.a, bed.b]) {
    const former = shell
      .read('compose.override.yaml')
      .replaceAll(
        / !override\n(?: {4}.*\n)+/g,
        ' { scale: 0, deploy: { replicas: 0 }, pull_policy: never }\n',
      );
    t.notMatch(former, 'service-of-another-host');
    shell.save('former.yaml', former);
    await shell.must('docker compose -f compose.yaml -f former.yaml up -d');
    const before = await shell.must('docker ps -aq');
    t.equal((await shell.must('docker compose up -d && docker ps -aq')).stdout, before.stdout);
    await shell.must('docker compose down');
  }
}

async function checkImageVolume(t: Test, bed: Bed): Promise<void> {
  const { hosts, a } = bed;
  saveOnBoth(
    bed,
    'compose.yaml',
    'x-hosts: [a, b]\nservices: { web: { image: nginx }, wiki: { image: wiki } }',
  );
  t.match((await a.must('overlayd compose')).stderr, /runs "wiki" on several .*"docker compose pull wiki"/);
  await a.must('docker create --name base nginx && docker commit -c "VOLUME /pages" base wiki');
  await hosts.engine(0).docker('rm', 'base');
  t.match(await a.run('overlayd compose'), {
    status: 1,
    stderr: `data: "wiki" (its image's volume at /pages)`,
  });
}

async function checkMeshPort(t: Test, bed: Bed): Promise<void> {
  const { a } = bed;
  saveOnBoth(
    bed,
    'compose.yaml',
    "services: { web: { image: nginx, x-hosts: h1, scale: 2, ports: ['8081:80'] } }",
  );
  const { stderr } = await a.must('overlayd compose');
  await a.must(printed(stderr, /only one can publish port 8081.*"(overlayd .*?)"/));
  t.equal((await a.must('overlayd compose')).stderr, '');
  t.match((await bed.b.must('overlayd compose')).stdout, 'No service runs on this host.');
  await onBoth(bed, 'docker compose up -d');
  t.strictSame(await containers(bed), ['shop-web-1 shop-web-2', '']);
  await a.must('docker compose down');
}

async function checkStackFile(t: Test, bed: Bed): Promise<void> {
  const { hosts, b } = bed;
  saveOnBoth(bed, 'compose.yaml', STACK_FILE);
  const { stderr: messages } = await bed.a.must('overlayd compose -p shop');
  await createNetwork(bed, 'shop_back', '--internal');
  await createNetwork(bed, 'shop_front', '--opt mesh');
  await bed.a.must('docker compose up -d');
  await b.must('overlayd compose -p shop && docker compose up -d');
  t.match(messages, 'Create it: overlayd networks create shop_back --internal\n');
  t.match(messages, 'Create it: overlayd networks create shop_front\n');
  t.strictSame(await containers(bed), ['shop-agent-1 shop-db-1 shop-web-1', 'shop-agent-1 shop-web-1']);

  await untilPrints(b, 'docker compose exec -T web timeout 3 wget -qO- http://db/', /redis/);
  await untilPrints(b, 'overlayd services --no-header', /^shop_back +agent +vip +\S+ +h[12], h[12]/m);
  const { ipv4 } = await hosts.engine(0).container('shop-db-1', 'shop_back');
  await untilPrints(b, 'docker compose exec -T web busybox nslookup -type=a db', new RegExp(`${ipv4}$`, 'm'));
  await b.must('docker compose stop web');
  const fetch = ['timeout', '3', 'busybox', 'wget', '-qO-', `http://${hosts.host(1).ipv4}:8080/`];
  await until('the mesh port answers', WAIT_MS, async () => (await hosts.host(0).exec(fetch)).status === 0);
  await onBoth(bed, 'docker compose down');
}

/** A global service shows the effect of endpoint_mode, because its name would have a virtual IP. */
async function checkRoundRobin(t: Test, bed: Bed): Promise<void> {
  saveOnBoth(
    bed,
    'compose.yaml',
    'services: { web: { image: nginx, deploy: { mode: global, endpoint_mode: dnsrr } } }',
  );
  await onBoth(bed, 'overlayd compose && docker compose up -d');
  await untilPrints(bed.b, 'overlayd services --no-header', /^shop +web +dnsrr +10\.\S+, 10\.\S+/m);
  t.strictSame(await containers(bed), ['shop-web-1', 'shop-web-1']);
  await onBoth(bed, 'docker compose down');
}

async function checkComposeOne(t: Test, bed: Bed): Promise<void> {
  const { hosts } = bed;
  const shell = new ComposeShell(hosts.daemon(0), { compose: COMPOSE_1 });
  const services = 'services: { db: { image: postgres }, web: { image: nginx, depends_on: [db] } }';
  shell.save('compose.yaml', `${services}\nnetworks: { default: { name: shop, external: true } }`);
  const fix = printed((await shell.run('overlayd compose')).stderr, /"(docker-compose up .*?)"/);
  await shell.must(`DOCKER_HOST=unix://${hosts.engine(0).socket} ${fix.replace('SERVICE', 'web')}`);
  t.strictSame(await containers(bed), ['shop_web_1', '']);
  await hosts.engine(0).docker('rm', '-f', 'shop_web_1');
}

async function checkMissingCopy(t: Test, bed: Bed): Promise<void> {
  const { hosts, a } = bed;
  await hosts.stopDaemon(0);
  const plugin = ['--docker-plugin', '/run/docker/plugins/overlayd.sock'];
  const { host, wrapper, socket } = hosts.engine(0);
  const args = ['--docker-socket', socket, ...plugin, '--docker-networks', 'off'];
  hosts.daemons[0] = host.startDaemon({ wrapper, args, join: [hosts.host(1)] });
  await hosts.daemon(0).ready(1);
  await hosts.engine(0).docker('network', 'rm', 'shop');

  const { stderr } = await a.must('overlayd compose');
  await a.must(printed(stderr, /Docker on this host lacks .*Create it: (.*)/));
  await a.must('docker compose up -d');
  t.strictSame(await containers(bed), ['shop-web-1', '']);
}

for (const versions of withSoak([[NEWEST_COMPOSE, COMPOSE_2]], [[COMPOSE_2, NEWEST_COMPOSE]])) {
  const name = `Compose on two hosts, the newest one on host ${versions[0] === NEWEST_COMPOSE ? 'a' : 'b'}`;
  rootTest(name, testbedProblem()?.message ?? engineProblem() ?? composeProblem(), async (t) => {
    const hosts = await DriverHosts.start(t, { hosts: 2, args: ['--docker-networks', 'on'] });
    for (const engine of hosts.engines) {
      await engine.host.exec(['sysctl', '-qw', 'net.ipv4.ip_forward=1']);
      await addImages(engine);
    }
    const [a, b] = versions.map((compose, index) => {
      const docker = { client: DOCKER, socket: hosts.engine(index).socket };
      return new ComposeShell(hosts.daemon(index), { compose, docker });
    }) as [ComposeShell, ComposeShell];
    const bed = { hosts, a, b };

    await t.test('services are placed, awaited and moved', (t) => checkPlacement(t, bed));
    await t.test("plain commands start only this host's services", (t) => checkPlainCommands(t, bed));
    await t.test('a host needs only what its own services use', (t) => checkOwnNeeds(t, bed));
    await t.test('the containers of a former override stay', (t) => checkFormerOverride(t, bed));
    await t.test('an image that declares a volume', (t) => checkImageVolume(t, bed));
    await t.test('replicas on one host with a fixed port', (t) => checkMeshPort(t, bed));
    await t.test('a stack file', (t) => checkStackFile(t, bed));
    await t.test('endpoint_mode', (t) => checkRoundRobin(t, bed));
    await t.test('the advice for Compose 1', (t) => checkComposeOne(t, bed));
    await t.test('a network that only Docker lacks', (t) => checkMissingCopy(t, bed));
  });
}
