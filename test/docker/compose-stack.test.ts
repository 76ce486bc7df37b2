/**
 * Stack files and reverse proxies with `overlayd compose` on two Docker hosts, with a real Traefik. One host
 * has the newest Compose, and the other Compose 2. The test types the steps that the command prints.
 */
import { statSync, symlinkSync } from 'node:fs';
import tap from 'tap';
import type { Test } from 'tap';
import { parse, stringify } from 'yaml';
import { until } from '../../agent/clients/demo/process.ts';
import { testbedProblem } from '../../agent/clients/demo/testbed.ts';
import {
  COMPOSE_2,
  ComposeShell,
  NEWEST_COMPOSE,
  composeProblem,
  printed,
} from '../netns/support/commands/compose-shell.ts';
import { rootTest } from '../netns/support/guard.ts';
import { DriverHosts } from './driver-hosts.ts';
import { DOCKER, IMAGE, engineProblem, serving } from './engine.ts';
import { IMAGES, prepareImage, programsProblem } from './proxy-images.ts';

tap.setTimeout(900_000);

const WAIT_MS = 60_000;
const BUSYBOX = { image: IMAGE, stop_signal: 'SIGKILL', command: ['sleep', '999'] };
const TRAEFIK = { image: IMAGES.traefik.name, stop_signal: 'SIGKILL', 'x-hosts': 'h1' };
const ROUTE = {
  'traefik.enable': 'true',
  'traefik.http.routers.web.rule': 'PathPrefix(`/`)',
  'traefik.http.services.web.loadbalancer.server.port': '80',
};

interface Bed {
  readonly hosts: DriverHosts;
  readonly shells: readonly [ComposeShell, ComposeShell];
}

interface Inspected {
  readonly Config: { readonly Labels: Record<string, string>; readonly Hostname: string };
  readonly HostConfig: { readonly NetworkMode: string; readonly RestartPolicy: { readonly Name: string } };
}

function saveOnBoth({ shells }: Bed, project: object): void {
  for (const shell of shells)
    shell.save('compose.yaml', stringify(project, { aliasDuplicateObjects: false }));
}

async function onBoth({ shells }: Bed, line: string): Promise<void> {
  await Promise.all(shells.map((shell) => shell.must(line)));
}

async function untilPrints(shell: ComposeShell, line: string, expected: string): Promise<void> {
  await until(`${line} prints ${expected}`, WAIT_MS, async () =>
    (await shell.run(line)).stdout.includes(expected),
  );
}

async function untilDockerHas({ shells }: Bed, network: string): Promise<void> {
  for (const shell of shells) await untilPrints(shell, 'docker network ls', ` ${network} `);
}

const fetchFrom = (service: string, url: string): string =>
  `docker compose exec -T ${service} timeout 3 wget -qO- ${url}`;
/** This is a link to the socket of the test's engine, which has another name. */
const SOCKET_MOUNT = './docker.sock:/var/run/docker.sock:ro';

/** Each host has a service with each setting, so that both versions of Compose read it in an override. */
async function checkStack(t: Test, bed: Bed): Promise<void> {
  const { hosts, shells } = bed;
  const [a, b] = shells;
  const labels = {
    ...ROUTE,
    'traefik.swarm.network': 'stack',
    'traefik.http.routers.web.middlewares': 'zip@swarm',
    'traefik.http.middlewares.zip.compress': 'true',
    hash: '$$apr1$$x',
  };
  const edge = {
    ...TRAEFIK,
    volumes: [SOCKET_MOUNT],
    command: ['--providers.swarm', '--providers.swarm.exposedByDefault=false'],
  };
  const placement = { constraints: ['node.platform.os == linux'] };
  const services = {
    edge,
    db: {
      ...BUSYBOX,
      'x-hosts': 'h1',
      command: serving('db'),
      ports: ['8080:80'],
      networks: { default: { aliases: ['own'] } },
    },
    web: {
      ...BUSYBOX,
      'x-hosts': 'h2',
      command: serving('web'),
      networks: { default: { aliases: ['site'] } },
      deploy: { labels },
    },
    agent: {
      ...BUSYBOX,
      command: serving('$$HOSTNAME'),
      hostname: 'on-{{.Node.Hostname}}',
      ports: [{ target: 80, published: 9100, mode: 'host' }],
      deploy: {
        mode: 'global',
        placement,
        labels: { hash: labels.hash },
        restart_policy: { max_attempts: 3 },
      },
    },
    probe: { ...BUSYBOX, networks: ['outside'], deploy: { mode: 'global' } },
  };
  const project = { name: 'stack', services, networks: { outside: { name: 'host', external: true } } };
  saveOnBoth(bed, project);
  await a.must('overlayd networks create stack');
  await untilDockerHas(bed, 'stack');

  const { stderr } = await a.must('overlayd compose');
  await a.must(printed(stderr, /the ports of "db" open only.*"(overlayd .*?)"/));
  await a.must(printed(stderr, /"edge" \(on h1\) asks Swarm.*?run "(overlayd .*?)"/));
  edge.volumes.push(printed(stderr, /add "(\S+)" to the volumes of "edge"/));
  t.match(stderr, 'remove --providers.swarm; rename --providers.swarm.exposedByDefault to');
  edge.command = [
    printed(stderr, /Traefik's (--\S+) to its command/),
    `${printed(stderr, /rename \S+ to (\S+)\./)}=false`,
  ];
  const restart = parse(printed(stderr, /stay down .*? Add "(.*?)"/)) as object;
  for (const service of Object.values(services)) Object.assign(service, restart);
  saveOnBoth(bed, project);
  t.match(
    (await a.must('overlayd compose')).stderr,
    /^overlayd: these features need Swarm[^\n]+\n$/,
    'the other warnings have ended',
  );
  await onBoth(bed, 'overlayd compose && docker compose up -d');

  await untilPrints(b, fetchFrom('web', 'edge'), 'web');
  t.pass('Traefik has the route of a container on the other host');
  for (const name of ['stack_db', 'tasks.stack_db', 'own'])
    await untilPrints(b, fetchFrom('web', name), 'db');
  for (const name of ['stack_web', 'tasks.stack_web', 'site'])
    await untilPrints(a, fetchFrom('db', name), 'web');
  await untilPrints(a, fetchFrom('db', 'stack_agent'), 'on-h');
  t.notMatch((await a.run('overlayd doctor')).stdout, 'stack_agent', 'the doctor accepts the shared alias');

  for (const [index, shell] of shells.entries()) {
    const { name, ipv4 } = hosts.host(index);
    const inspect = (service: string): Promise<Inspected> =>
      hosts.engine(index).query(`/containers/stack-${service}-1/json`);
    const { Config, HostConfig } = await inspect('agent');
    t.strictSame(
      [Config.Labels['hash'], Config.Hostname, HostConfig.RestartPolicy.Name],
      ['$apr1$x', `on-${name}`, 'always'],
    );
    t.equal((await inspect('probe')).HostConfig.NetworkMode, 'host');
    t.equal(
      statSync(shell.path('compose.override.yaml')).mode & 0o777,
      0o640,
      'other users cannot read the labels',
    );

    const other = shells[1 - index]!;
    await untilPrints(other, fetchFrom('probe', `${ipv4}:8080`), 'db');
    const twelve = `sh -c 'for _ in 1 2 3 4 5 6 7 8 9 10 11 12; do timeout 3 wget -qO- ${ipv4}:9100; done'`;
    const { stdout } = await other.must(`docker compose exec -T probe ${twelve}`);
    t.equal(stdout, `on-${name}\n`.repeat(12), 'mode: host keeps the port on its host');
    await untilPrints(shell, fetchFrom('probe', 'http://[::1]:9100'), `on-${name}`);
  }
  await onBoth(bed, 'docker compose down');
}

/** Traefik takes its settings from flags, from variables or from a file. */
async function checkProxies(t: Test, bed: Bed): Promise<void> {
  const [a, b] = bed.shells;
  const flags = {
    ...TRAEFIK,
    volumes: [] as string[],
    command: ['--providers.docker.endpoint=tcp://socket-proxy:2375'],
  };
  const variables = { ...TRAEFIK, volumes: [SOCKET_MOUNT], environment: ['TRAEFIK_PROVIDERS_DOCKER=true'] };
  const file = { ...TRAEFIK, volumes: [SOCKET_MOUNT, './traefik.yml:/etc/traefik/traefik.yml:ro'] };
  const api = { ...BUSYBOX, 'x-hosts': 'h1', volumes: [SOCKET_MOUNT] };
  const web = { ...BUSYBOX, 'x-hosts': 'h2', command: serving('web'), labels: ROUTE };
  const project = { name: 'site', services: { flags, variables, file, 'socket-proxy': api, web } };
  saveOnBoth(bed, project);
  await a.must('overlayd networks create site');
  await untilDockerHas(bed, 'site');

  const { stderr } = await a.must('overlayd compose');
  await a.must(printed(stderr, /behind "socket-proxy".*misses containers of "web".*?run "(overlayd .*?)"/));
  for (const [name, proxy] of Object.entries({ flags, variables, file }))
    proxy.volumes.push(printed(stderr, new RegExp(`add "(\\S+)" to the volumes of "${name}"`)));
  flags.command = [printed(stderr, /Traefik's (--\S+) to its command in place of/)];
  variables.environment.push(printed(stderr, /the variable "(.*?)"/));
  a.save('traefik.yml', printed(stderr, /set "(.*?)" in its configuration file/));
  saveOnBoth(bed, project);
  t.equal((await a.must('overlayd compose')).stderr, '');

  await onBoth(bed, 'overlayd compose && docker compose up -d');
  for (const proxy of ['flags', 'variables', 'file']) await untilPrints(b, fetchFrom('web', proxy), 'web');
  t.notMatch(b.read('compose.override.yaml'), /^ {2}web:/m, 'an ordinary service stays as it is');
  await onBoth(bed, 'docker compose down');
}

async function checkConstraints(t: Test, bed: Bed): Promise<void> {
  const panel = { ...BUSYBOX, deploy: { placement: { constraints: ['node.role == manager'] } } };
  saveOnBoth(bed, { name: 'site', services: { panel } });
  for (const [index, shell] of bed.shells.entries()) {
    const { stderr } = await shell.run('overlayd compose');
    shell.save('hosts.yaml', printed(stderr, /for each service: (\{.*\})/));
    const { stdout } = await shell.must('overlayd compose -f compose.yaml -f hosts.yaml');
    t.match(stdout, new RegExp(`^panel +h${index + 1} +yes`, 'm'));
    t.match(shell.read('compose.override.yaml'), 'site_panel', 'the file still counts as a stack file');
  }
}

const problem =
  testbedProblem()?.message ??
  engineProblem() ??
  composeProblem([COMPOSE_2, NEWEST_COMPOSE]) ??
  programsProblem(['traefik']);

rootTest('stack files and proxies on two hosts', problem, async (t) => {
  const hosts = await DriverHosts.start(t, { hosts: 2, args: ['--docker-networks', 'on'] });
  for (const { host } of hosts.engines) await host.exec(['sysctl', '-qw', 'net.ipv4.ip_forward=1']);
  await hosts.engine(0).docker(...(await prepareImage('traefik', hosts.host(0).scratch)));
  const shellOf = (index: number, compose: string): ComposeShell =>
    new ComposeShell(hosts.daemon(index), {
      compose,
      docker: { client: DOCKER, socket: hosts.engine(index).socket },
    });
  const bed = { hosts, shells: [shellOf(0, NEWEST_COMPOSE), shellOf(1, COMPOSE_2)] } as const;
  symlinkSync(hosts.engine(0).socket, bed.shells[0].path('docker.sock'));

  await t.test('a stack file', (sub) => checkStack(sub, bed));
  await t.test("proxies that read Docker's socket", (sub) => checkProxies(sub, bed));
  await t.test('a constraint that a second file removes', (sub) => checkConstraints(sub, bed));
});
