/** A virtual IP never takes an address that a Docker container has, asks for, or has reserved. */
import { writeFileSync } from 'node:fs';
import { join } from 'node:path';
import type { Test } from 'tap';
import { run } from '../../agent/clients/demo/process.ts';
import { testbedProblem } from '../../agent/clients/demo/testbed.ts';
import { cidrContains } from '../../proto/prefix.ts';
import { finding } from '../netns/support/cluster/closed-hosts.ts';
import { problemsOf } from '../netns/support/cluster/tokens.ts';
import { NEWEST_COMPOSE, composeProblem } from '../netns/support/commands/compose-shell.ts';
import { missing, rootTest } from '../netns/support/guard.ts';
import {
  DOCKER_DNS,
  agreedVirtualIps,
  becomes,
  pagesAt,
  resolved,
} from '../netns/support/overlay/virtual-ips.ts';
import type { VirtualIps } from '../netns/support/overlay/virtual-ips.ts';
import { DriverHosts } from './driver-hosts.ts';
import { IMAGE, engineProblem, serving } from './engine.ts';
import type { DockerContainer, Engine } from './engine.ts';

const PROBLEM =
  testbedProblem()?.message ??
  engineProblem() ??
  missing(['curl', 'dig']) ??
  composeProblem([NEWEST_COMPOSE]);
/** The virtual IPs of a /25 come from its 32 addresses from .64 on, so these names want them all. */
const BLOCK_SIZE = 32;
const MANY_NAMES = Array.from({ length: BLOCK_SIZE + 4 }, (_, index) => `name${index}`);
/** The second host's range for macvlan is half of that block. */
const MACVLAN_RANGE = '10.62.0.64/28';
const LAN_SUBNET = '10.62.0.0/25';
const LAN = `name=lan,vni=5000,subnet=${LAN_SUBNET}`;

rootTest('containers win against virtual IPs', PROBLEM, async (t) => {
  const hosts = await DriverHosts.start(t, {
    hosts: 2,
    argsOf: (index) => ['--network', index === 0 ? LAN : `${LAN},ip-range=${MACVLAN_RANGE}`],
  });
  await t.test('fixed addresses', (sub) => fixedAddresses(sub, hosts));
  await t.test('macvlan', (sub) => macvlan(sub, hosts));
  await t.test('a small subnet', (sub) => smallSubnet(sub, hosts));
});

async function fixedAddresses(t: Test, hosts: DriverHosts): Promise<void> {
  const [a, b] = [hosts.engine(0), hosts.engine(1)];
  const auxiliary = '10.61.0.70';
  // The ranges of a /64 have no room for the fragments that adjacent fixed addresses on two hosts leave.
  const flags = ['--ipv6', '--subnet=10.61.0.0/25', '--subnet=fd61::/120'];
  await hosts.createNetwork('blue', [`--aux-address=router=${auxiliary}`], flags);
  const clients: DockerContainer[] = [];
  for (const [index, engine] of hosts.engines.entries()) {
    await engine.run(`web${index}`, 'blue', { args: ['--network-alias=web'], says: 'web' });
    clients.push(await engine.run(`client${index}`, 'blue'));
  }
  const allReach = async (page: string, addresses: readonly string[]): Promise<void> => {
    for (const client of clients)
      await becomes(t, () => pagesAt(client, addresses), [page, page], `${client.name} reaches ${page}`);
  };
  const serviceAvoids = async (taken: readonly string[]): Promise<readonly string[]> => {
    const { web = [] } = await agreedVirtualIps(
      hosts.daemons,
      'blue',
      (all) => all['web']?.filter((address) => !taken.includes(address)).length === 2,
    );
    for (const client of clients)
      await becomes(
        t,
        () => resolved(client, DOCKER_DNS, ['web']),
        { web },
        `web is at ${web.join(' and ')}`,
      );
    await allReach('web', web);
    return web;
  };

  const first = await serviceAvoids([]);
  await b.run('fixed', 'blue', { args: [`--ip=${first[0]}`, `--ip6=${first[1]}`] });
  await allReach('fixed', first);
  const second = await serviceAvoids(first);
  await composeUp(a, second);
  await allReach('composed', second);
  await serviceAvoids([...first, ...second]);

  await b.docker('stop', '-t', '0', 'fixed');
  await hosts.killDaemon(1);
  await hosts.restartDaemon(1);
  const reserved = [auxiliary, first[0]!, second[0]!];
  const taken = await fillBlock(hosts, 'blue', BLOCK_SIZE - reserved.length);
  t.strictSame(
    taken.filter((address) => [...reserved, first[1], second[1]].includes(address)),
    [],
    'no name takes the auxiliary address, or the fixed address of a running or a stopped container',
  );
  await b.docker('start', 'fixed');
  await allReach('fixed', first);
}

async function macvlan(t: Test, hosts: DriverHosts): Promise<void> {
  const engine = hosts.engine(1);
  const [, ...words] = (await hosts.daemon(1).client('docker-command', 'lan')).stdout.trim().split(/\s+/);
  await engine.docker(...words);
  const drivers = ['--driver=overlayd', '--ipam-driver=overlayd'];
  await hosts.engine(0).docker('network', 'create', ...drivers, `--subnet=${LAN_SUBNET}`, 'lan');
  const client = await hosts.engine(0).run('visitor', 'lan');

  const taken = await fillBlock(hosts, 'lan', BLOCK_SIZE / 2);
  const inRange = taken.filter((address) => cidrContains(MACVLAN_RANGE, address));
  t.strictSame(inRange, [], 'no name takes an address of the range');

  const ranged = await engine.run('ranged', 'lan');
  const direct = await engine.run('direct', 'lan', { args: [`--ip=${taken[0]}`] });
  await becomes(
    t,
    () => pagesAt(client, [ranged.ipv4, direct.ipv4]),
    ['ranged', 'direct'],
    'containers get an address of the range, and a virtual IP',
  );
  await t.resolves(
    agreedVirtualIps(hosts.daemons, 'lan', (all) => !addressesIn(all).includes(direct.ipv4)),
    'the service gives that address up',
  );
}

/** The test of virtual IPs in namespaces follows the doctor's other fix. */
async function smallSubnet(t: Test, hosts: DriverHosts): Promise<void> {
  const [engine, daemon] = [hosts.engine(0), hosts.daemon(0)];
  await hosts.createNetwork('small', ['--subnet=10.63.0.0/28']);
  const args = ['--label=overlayd.service=cache'];
  await engine.run('cache1', 'small', { args });
  const { cure = '' } = await finding(daemon, /"small" have no virtual IP/);

  const [, label] = /give the backends the label (\S+)\./.exec(cure) ?? [];
  await engine.docker('rm', '-f', 'cache1');
  await engine.run('cache2', 'small', { args: [...args, `--label=${label}`] });
  await agreedVirtualIps([daemon], 'small', (all) => 'cache' in all);
  const problems = async (): Promise<unknown[]> =>
    (await problemsOf(daemon)).filter(({ what }) => what.includes('"small"'));
  await becomes(t, problems, [], "the label of the doctor's fix ends its warning");
}

function addressesIn(virtualIps: VirtualIps): string[] {
  return Object.values(virtualIps).flat();
}

/** Starts more services than the block has room for, and returns all virtual IPs of the network. */
async function fillBlock(hosts: DriverHosts, network: string, room: number): Promise<string[]> {
  const args = MANY_NAMES.map((name) => `--network-alias=${name}`);
  for (const name of [`${network}1`, `${network}2`]) await hosts.engine(0).run(name, network, { args });
  const isFull = (all: VirtualIps): boolean =>
    MANY_NAMES.every((name) => name in all) &&
    addressesIn(all).filter((each) => each.includes('.')).length >= room;
  return addressesIn(await agreedVirtualIps(hosts.daemons, network, isFull));
}

async function composeUp(engine: Engine, [ipv4, ipv6]: readonly string[]): Promise<void> {
  const networks = { blue: { ipv4_address: ipv4, ipv6_address: ipv6 } };
  const project = {
    name: 'shop',
    services: { composed: { image: IMAGE, command: serving('composed'), networks } },
    networks: { blue: { external: true } },
  };
  const file = join(engine.host.scratch, 'compose.yaml');
  writeFileSync(file, JSON.stringify(project));
  const argv = ['env', `DOCKER_HOST=unix://${engine.socket}`, NEWEST_COMPOSE, '-f', file, 'up', '-d'];
  const { status, stderr } = await run(argv);
  if (status !== 0) throw new Error(`docker compose up: ${stderr}`);
}
