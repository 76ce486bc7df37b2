/**
 * The networks of `overlayd compose` on two Docker hosts, one with the newest Compose and one with Compose 2.
 * The test types each fix as it is printed.
 */
import { existsSync } from 'node:fs';
import type { Test } from 'tap';
import { until } from '../../agent/clients/demo/process.ts';
import { testbedProblem } from '../../agent/clients/demo/testbed.ts';
import { expectMatch } from '../match.ts';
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

const VERSIONS = [NEWEST_COMPOSE, COMPOSE_2];
const WAIT_MS = 60_000;
const OVERRIDE = 'compose.override.yaml';
const CREATION = /does not exist.*Create it: (.*)/;

interface Bed {
  readonly hosts: DriverHosts;
  /** The shells of h1 and h2, in a new directory with this project. JSON is YAML too. */
  readonly open: (project: object) => [ComposeShell, ComposeShell];
}

function service(host: string, text: string, more: object = {}): object {
  return { image: IMAGE, command: serving(text), stop_signal: 'SIGKILL', 'x-hosts': host, ...more };
}

async function refusal(t: Test, shell: ComposeShell): Promise<string> {
  const { status, stderr } = await shell.run('overlayd compose');
  t.strictSame([status, existsSync(shell.path(OVERRIDE))], [1, false], stderr);
  return stderr;
}

/** Waits until the cluster's network has reached this host and its Docker. */
async function untilQuiet(shell: ComposeShell): Promise<void> {
  await until('the warnings end', WAIT_MS, async () => (await shell.run('overlayd compose')).stderr === '');
}

async function start({ hosts }: Bed, shells: ComposeShell[], network: string, flags = ''): Promise<void> {
  for (const engine of hosts.engines) {
    await until(`Docker has ${network} of overlayd`, WAIT_MS, async () => {
      const found = await engine.query<{ Driver: string }>(`/networks/${network}`).catch(() => undefined);
      return found?.Driver === 'overlayd';
    });
  }
  for (const shell of shells) await shell.must(`docker compose up -d ${flags}`);
}

async function untilAnswers(shell: ComposeShell, client: string, server: string): Promise<void> {
  const line = `docker compose exec -T ${client} timeout 3 wget -qO- http://${server}/`;
  await until(line, WAIT_MS, async () => (await shell.run(line)).stdout.includes(server));
}

async function checkSettings(t: Test, bed: Bed): Promise<void> {
  const attachment = { mac_address: '02:00:00:00:00:53', ipv4_address: '10.93.0.53' };
  const services = {
    db: service('h1', 'db', { networks: { default: attachment } }),
    web: service('h2', 'web'),
  };
  const settings = {
    enable_ipv6: true,
    attachable: true,
    labels: { owner: 'the $$hop', 'overlayd.guard': 'strict' },
    driver_opts: { 'com.docker.network.driver.mtu': 1300, masquerade: 'false' },
    ipam: { config: [{ subnet: '10.93.0.0/24', gateway: '10.93.0.254' }] },
  };
  const projectWith = (more: object): object => ({
    name: 'keys',
    services,
    networks: { default: { ...settings, ...more } },
  });

  const shells = bed.open(projectWith({}));
  const [a, b] = shells;
  await b.must(printed((await b.must('overlayd compose')).stderr, CREATION));
  for (const shell of shells) await untilQuiet(shell);
  expectMatch(t, await bed.hosts.daemon(0).json('networks', 'inspect', 'keys'), {
    mtu: 1300,
    gateway: '10.93.0.254',
    labels: { owner: 'the $hop', 'overlayd.guard': 'strict', 'overlayd.masquerade': 'false' },
  });
  await start(bed, shells, 'keys');
  await untilAnswers(b, 'web', 'db');
  t.match(
    (await a.must('docker compose exec -T db ip addr show eth0')).stdout,
    /02:00:00:00:00:53[^]*10\.93\.0\.53\/24[^]*inet6 fd/,
  );
  for (const shell of shells) await shell.must('docker compose down');

  const [denying] = bed.open(projectWith({ driver_opts: { policy: 'deny' } }));
  await denying.must(printed(await refusal(t, denying), /policy is off, not deny[^]*?"(overlayd .*?)"/));
  t.equal((await denying.must('overlayd compose')).stderr, '');

  const binding = 'com.docker.network.bridge.host_binding_ipv4';
  for (const shell of bed.open(projectWith({ driver_opts: { [binding]: '127.0.0.1' } }))) {
    const reset = printed(await refusal(t, shell), /host_binding_ipv4=127[^]*"(KEY: .*?)"/).replace(
      'KEY',
      binding,
    );
    shell.save('hosts.yaml', `networks:\n  default:\n    driver_opts:\n      ${reset}\n`);
    const done = await shell.run('overlayd compose -f compose.yaml -f hosts.yaml');
    t.equal(done.status, 0, done.stderr);
  }
}

async function checkFamilies(t: Test, bed: Bed): Promise<void> {
  for (const [name, settings] of Object.entries({ dual: {}, six: { enable_ipv4: false } })) {
    const networks = { default: { enable_ipv6: true, ...settings } };
    const [a] = bed.open({ name, services: { db: service('h1', 'db') }, networks });
    await a.must(printed((await a.must('overlayd compose')).stderr, CREATION));
    const { subnet, subnet6 } = await bed.hosts
      .daemon(0)
      .json<Record<string, string>>('networks', 'inspect', name);
    t.match(`${subnet} ${subnet6}`, name === 'dual' ? /^10\.\S+ fd/ : /^fd\S+ undefined$/);
    t.notMatch((await a.must('overlayd compose')).stderr, 'differs');
  }
}

async function checkMacvlan(t: Test, bed: Bed): Promise<void> {
  const { hosts } = bed;
  hosts.host(0).ip('link', 'add', 'lan0', 'up', 'type', 'veth', 'peer', 'name', 'lan1');
  const ipam = { config: [{ subnet: '192.0.2.0/24', ip_range: '192.0.2.48/28' }] };
  const networks = { default: { driver: 'macvlan', driver_opts: { parent: 'lan0' }, ipam } };
  const [a] = bed.open({ name: 'lan', services: { dns: service('h1', 'dns') }, networks });

  t.equal((await a.must('overlayd compose')).stderr, '');
  await a.must('docker compose up -d');
  t.equal(await hosts.engine(0).docker('network', 'inspect', '-f', '{{.Driver}}', 'lan_default'), 'macvlan');
  t.match(
    (await a.must('docker compose exec -T dns ip addr show eth0')).stdout,
    /inet 192\.0\.2\.(4[89]|50)\//,
  );
  await a.must('docker compose down');
}

/** Both hosts have run the project on its bridge, with data in an anonymous volume. */
async function onBridges(bed: Bed, name: string, key: string): Promise<[ComposeShell, ComposeShell]> {
  const more = { networks: [key], volumes: ['/data'] };
  const services = { h1: service('h1', 'h1', more), h2: service('h2', 'h2', more) };
  const shells = bed.open({ name, services, networks: { [key]: {} } });
  for (const [index, shell] of shells.entries())
    await shell.must(`docker compose up -d && docker compose exec -T h${index + 1} mkdir /data/kept`);
  return shells;
}

async function checkMoved(t: Test, shells: [ComposeShell, ComposeShell]): Promise<void> {
  await untilAnswers(shells[0], 'h1', 'h2');
  for (const [index, shell] of shells.entries()) {
    t.match(await shell.run(`docker compose exec -T h${index + 1} sh -c 'test -d /data/kept'`), {
      status: 0,
    });
    await untilQuiet(shell);
  }
  for (const shell of shells) await shell.must('docker compose down');
}

async function checkTakenName(t: Test, bed: Bed): Promise<void> {
  const shells = await onBridges(bed, 'store', 'back');
  let flag = '';
  for (const shell of shells) {
    const message = await refusal(t, shell);
    await shell.must(printed(message, /own network "store_back" \(driver bridge\)[^]*?"(docker .*?)"/));
    flag = printed(message, /up -d (\S+)",/);
  }
  await shells[1].must('overlayd compose');
  await shells[0].must(printed((await shells[0].must('overlayd compose')).stderr, CREATION));
  await start(bed, shells, 'store_back', flag);
  await checkMoved(t, shells);
}

async function checkFormerDefault(t: Test, bed: Bed): Promise<void> {
  const shells = await onBridges(bed, 'blog', 'default');
  await shells[0].must('overlayd networks create blog');
  let flag = '';
  for (const shell of shells)
    flag = printed(
      (await shell.must('overlayd compose')).stderr,
      /former network "blog_default".*up -d (\S+)",/,
    );
  await start(bed, shells, 'blog', flag);
  await checkMoved(t, shells);
}

async function checkStackName(t: Test, bed: Bed): Promise<void> {
  const deploy = { labels: ['traefik.docker.network=shop_default'] };
  for (const shell of bed.open({ services: { web: service('h1', 'web', { deploy }) } }))
    t.match((await shell.must('overlayd compose -p shop')).stderr, 'networks create shop_default\n');
}

async function checkLinkLocal(t: Test, bed: Bed): Promise<void> {
  const at = (host: string, address: string): object =>
    service(host, address, { networks: { default: { link_local_ips: [address] } } });
  const services = { one: at('h1', '169.254.7.1'), two: at('h2', '169.254.7.2') };
  const message = await refusal(t, bed.open({ name: 'local', services })[0]);
  const [key = '', value] = printed(message, /link_local_ips.*set "(.*?)"/).split(': ');

  const shells = bed.open({
    name: 'local',
    services,
    networks: { default: { driver_opts: { [key]: value } } },
  });
  await shells[0].must(printed((await shells[0].must('overlayd compose')).stderr, CREATION));
  await shells[1].must('overlayd compose');
  await start(bed, shells, 'local');
  await untilAnswers(shells[0], 'one', '169.254.7.2');
}

rootTest(
  'the networks of overlayd compose',
  testbedProblem()?.message ?? engineProblem() ?? composeProblem(VERSIONS),
  async (t) => {
    const hosts = await DriverHosts.start(t, { hosts: 2, args: ['--docker-networks', 'on'] });
    const open = (project: object): [ComposeShell, ComposeShell] =>
      VERSIONS.map((compose, index) => {
        const docker = { client: DOCKER, socket: hosts.engine(index).socket };
        const shell = new ComposeShell(hosts.daemon(index), { compose, docker });
        shell.save('compose.yaml', JSON.stringify(project));
        return shell;
      }) as [ComposeShell, ComposeShell];
    const bed = { hosts, open };

    await t.test('settings are carried over or refused', (t) => checkSettings(t, bed));
    await t.test('IPv6 without subnets in the file', (t) => checkFamilies(t, bed));
    await t.test('a default network on macvlan stays there', (t) => checkMacvlan(t, bed));
    await t.test("a former bridge has the network's name", (t) => checkTakenName(t, bed));
    await t.test('containers on the former default network', (t) => checkFormerDefault(t, bed));
    await t.test('a label names the default network of a stack', (t) => checkStackName(t, bed));
    await t.test('link-local addresses', (t) => checkLinkLocal(t, bed));
  },
);
