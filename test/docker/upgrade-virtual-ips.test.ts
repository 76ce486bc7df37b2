/**
 * Until 0.10.0: a cluster of 0.8.0 is upgraded host by host, while its clients use the virtual IPs that they
 * have resolved before. These addresses are outside the network's subnets, and end with each such client.
 */
import type { Test } from 'tap';
import { testbedProblem } from '../../agent/clients/demo/testbed.ts';
import { cidrContains } from '../../proto/prefix.ts';
import { missing, rootTest } from '../netns/support/guard.ts';
import {
  DOCKER_DNS,
  agreedVirtualIps,
  becomes,
  leadingSomewhere,
  pagesAt,
  resolved,
} from '../netns/support/overlay/virtual-ips.ts';
import type { VirtualIps } from '../netns/support/overlay/virtual-ips.ts';
import {
  ECHO_PORT,
  SteadyConnections,
  connectionsTo,
  startEcho,
} from '../netns/support/traffic/steady-connections.ts';
import type { Place } from '../netns/support/traffic/traffic.ts';
import { buildProblem, buildRelease } from '../released/build.ts';
import { PREVIOUS } from '../released/samples.ts';
import { withSoak } from '../soak.ts';
import { DriverHosts } from './driver-hosts.ts';
import { engineProblem } from './engine.ts';
import type { DockerContainer } from './engine.ts';

const SUBNETS = ['10.61.0.0/24', 'fd61::/64'];
const BOTH_PAGES = ['web', 'web'];
const SEND_MS = 150;
const PROBLEM =
  testbedProblem()?.message ?? engineProblem() ?? missing(['curl', 'dig']) ?? buildProblem(PREVIOUS);

const isInSubnets = (address: string): boolean => SUBNETS.some((subnet) => cidrContains(subnet, address));

for (const isEncrypted of withSoak([false], [true]))
  rootTest(
    `clients keep the former virtual IPs of an ${isEncrypted ? 'encrypted' : 'unencrypted'} network`,
    PROBLEM,
    (t) => upgrade(t, isEncrypted),
  );

async function upgrade(t: Test, isEncrypted: boolean): Promise<void> {
  const released = buildRelease(PREVIOUS);
  const programs = [released, released];
  const hosts = await DriverHosts.start(t, { cluster: 'unencrypted', hosts: 2, programs });
  const subnets = SUBNETS.map((subnet) => `--subnet=${subnet}`);
  await hosts.createNetwork('blue', subnets, ['--ipv6', ...(isEncrypted ? ['--opt=encrypted'] : [])]);
  const clients: DockerContainer[] = [];
  for (const [index, engine] of hosts.engines.entries()) {
    await startBackend(hosts, index, `web${index}`);
    clients.push(await engine.run(`client${index}`, 'blue'));
  }
  // Podman and CNI attach their containers in this way.
  const attached = await hosts.engine(0).run('attached', 'none');
  const attach = (): Promise<unknown> =>
    hosts.daemon(0).json('attach', 'blue', `--netns=/proc/${attached.pid}/ns/net`);
  await attach();
  const oldClients = [...clients, attached];

  const { web: former = [] } = await agreedVirtualIps(
    hosts.daemons,
    'blue',
    (all) => all['web']?.length === 2,
  );
  t.strictSame(former.filter(isInSubnets), [], `the release uses ${former.join(' and ')}`);
  const connections = new SteadyConnections(SEND_MS);
  for (const client of oldClients) {
    await becomes(t, () => pagesAt(client, former), BOTH_PAGES, `${client.name} reaches the service`);
    keepConnecting(connections, client, former);
  }
  t.strictSame(await connections.stalled(), [], 'all connections work before the upgrade');

  const newClients: DockerContainer[] = [];
  for (const [index, client] of clients.entries()) {
    const host = hosts.host(index).name;
    await hosts.stopDaemon(index);
    await hosts.restartDaemon(index);
    t.strictSame(await connections.stalled(), [], `no connection breaks in the upgrade of ${host}`);

    const newClient = await hosts.engine(index).run(`new${index}`, 'blue');
    newClients.push(newClient);
    for (const each of [client, newClient]) {
      const { web = [] } = await resolved(each, DOCKER_DNS, ['web']);
      t.strictSame(new Set(await pagesAt(each, web)), new Set(['web']), `${each.name} uses ${web.join()}`);
    }
    t.strictSame(await leadingSomewhere(newClient, former), [], `${newClient.name} has no former address`);
  }
  const isMoved = (all: VirtualIps): boolean => all['web']?.filter(isInSubnets).length === 2;
  const { web: current = [] } = await agreedVirtualIps(hosts.daemons, 'blue', isMoved);
  for (const client of [...clients, ...newClients]) await usesService(t, client, current);

  await hosts.killDaemon(0);
  await hosts.restartDaemon(0);
  t.strictSame(await connections.stalled(), [], 'no connection breaks in a crash of the new version');
  await connections.stop();

  await startBackend(hosts, 1, 'successor');
  for (const [index, engine] of hosts.engines.entries()) await engine.docker('rm', '-f', `web${index}`);
  for (const client of oldClients)
    await becomes(t, () => pagesAt(client, former), BOTH_PAGES, `${client.name} reaches a new backend`);

  await hosts.engine(0).docker('restart', '-t', '0', 'client0');
  const restarted = await hosts.engine(0).container('client0', 'blue');
  await usesService(t, restarted, current);
  await attach();
  await becomes(t, () => pagesAt(attached, current), BOTH_PAGES, 'a namespace is attached again');
  t.strictSame(
    await Promise.all([restarted, attached, newClients[0]!].map((each) => leadingSomewhere(each, former))),
    [[], [], []],
    'the former addresses end with a restart of the client, and a crash gives them to no new one',
  );
  await becomes(t, () => pagesAt(clients[1]!, former), BOTH_PAGES, 'the client that still runs keeps them');
}

async function startBackend(hosts: DriverHosts, index: number, name: string): Promise<void> {
  const args = ['--label=overlayd.service=web'];
  await startEcho(await hosts.engine(index).run(name, 'blue', { args, says: 'web' }));
}

/** Holds a TCP and a UDP connection to each address, and keeps opening short TCP connections. */
function keepConnecting(connections: SteadyConnections, client: Place, addresses: readonly string[]): void {
  const short = addresses.map((address) => {
    const name = `${client.name}, new connections to ${address}`;
    return { name, protocol: 'tcp', address, port: ECHO_PORT, lifetimeMs: 500 } as const;
  });
  connections.start(client, [...connectionsTo(client.name, addresses), ...short]);
}

async function usesService(t: Test, client: DockerContainer, virtualIps: readonly string[]): Promise<void> {
  const lookUp = () => resolved(client, DOCKER_DNS, ['web']);
  await becomes(t, lookUp, { web: virtualIps }, `${client.name} resolves the new addresses`);
  await becomes(t, () => pagesAt(client, virtualIps), BOTH_PAGES, `${client.name} reaches them`);
}
