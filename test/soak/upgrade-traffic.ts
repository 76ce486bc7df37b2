/**
 * The containers, lasting connections and new requests of rolling-upgrade.test.ts. Each host of a network has
 * the container NETWORK-HOST, and all but the server's form a service. On each network with rules, a stranger
 * on the instance keeps trying the server's container, which denies it.
 */
import type { Test } from 'tap';
import type { Host } from '../../agent/clients/demo/hosts.ts';
import { Background, run, until } from '../../agent/clients/demo/process.ts';
import { outputOf, shell } from '../docker/bare-hosts.ts';
import { addServer, publicIpOf } from '../netns/support/cluster/homes.ts';
import {
  ECHO_PORT,
  SteadyConnections,
  connectionsTo,
  startEcho,
} from '../netns/support/traffic/steady-connections.ts';
import { WAIT_MS } from '../netns/support/cluster/tokens.ts';
import type { Place } from '../netns/support/traffic/traffic.ts';
import { NETWORKS, POLICED, PUBLIC_HOSTS, json } from './upgrade-cluster.ts';
import type { HostName, Hosts } from './upgrade-cluster.ts';

/** The lasting connections cause most of the test's CPU time, in proportion to their packets. */
const SEND_MS = 400;
/** These mesh ports lead to the container web-home. */
export const MESH_PORTS = { http: 8080, echo: 8007 };
/** The containers of these hosts hold connections to the virtual IP. */
const SERVICE_CLIENTS: readonly HostName[] = ['server', 'home'];

/** A container that serves its name over HTTP. Programs of this machine run in its network namespace. */
export interface AppContainer extends Place {
  readonly ip: string;
  readonly network: string;
  readonly hostName: HostName;
}

type ContainerName = Pick<AppContainer, 'name' | 'network' | 'hostName'>;

interface ContainerSpec extends ContainerName {
  /** Further flags of "docker run". */
  readonly flags: string;
}

/**
 * For each public host, the machine of the internet that uses its ports. Until 0.10.0: one machine would
 * sometimes choose the same source port for both hosts, and a backend's host of 0.8.0 drops the second
 * connection, with or without an upgrade.
 */
export type Clients = Readonly<Record<(typeof PUBLIC_HOSTS)[number], Host>>;

export interface Traffic {
  readonly connections: SteadyConnections;
  readonly containers: readonly AppContainer[];
  readonly clients: Clients;
}

/** Starts the containers, and holds connections between them, to the services and to the mesh ports. */
export async function startTraffic(t: Test, hosts: Hosts): Promise<Traffic> {
  const connections = new SteadyConnections(SEND_MS);
  const containers: AppContainer[] = [];
  for (const [network, { hosts: names }] of Object.entries(NETWORKS)) {
    const started = await Promise.all(names.map((name) => startApp(t, hosts, name, network)));
    await connectContainers(connections, started, await virtualIpOf(hosts, `shop-${network}`));
    if (POLICED.includes(network)) await startStranger(hosts, started[0]!);
    containers.push(...started);
  }

  const { testbed } = hosts.server.host;
  const clients = { server: await addServer(testbed), instance: await addServer(testbed) };
  await connectToMeshPorts(connections, hosts, clients);
  return { connections, containers, clients };
}

function startApp(t: Test, hosts: Hosts, hostName: HostName, network: string): Promise<AppContainer> {
  const flags = hostName === 'server' ? '' : `-l overlayd.service=shop-${network}`;
  return startContainer(t, hosts, { name: `${network}-${hostName}`, hostName, network, flags });
}

export async function startContainer(
  t: Test,
  hosts: Hosts,
  { name, hostName, network, flags }: ContainerSpec,
): Promise<AppContainer> {
  await untilDockerHas(hosts, hostName, network);

  const allFlags = `--name ${name} --network ${network} -l overlayd.groups=app -l site=${name} ${flags}`;
  const command = `sh -c 'echo ${name} >index.html && exec httpd -f'`;
  await shell(hosts[hostName], `docker run -d ${allFlags} busybox ${command}`);
  return enterContainer(t, hosts, { name, hostName, network });
}

export async function untilDockerHas(hosts: Hosts, hostName: HostName, network: string): Promise<void> {
  await until(`Docker on ${hostName} has the network ${network}`, WAIT_MS, async () =>
    (await shell(hosts[hostName], 'docker network ls --format "{{.Name}}"')).split('\n').includes(network),
  );
}

export async function enterContainer(
  t: Test,
  hosts: Hosts,
  { name, hostName, network }: ContainerName,
): Promise<AppContainer> {
  const host = hosts[hostName];
  const format = `{{.NetworkSettings.Networks.${network}.IPAddress}} {{.NetworkSettings.SandboxKey}}`;
  const [ip = '', path = ''] = (await shell(host, `docker inspect -f '${format}' ${name}`)).trim().split(' ');
  const sandbox = host.path(path.replace(/^\/var\//, '/'));
  const inside = ['nsenter', `--net=${sandbox}`, '--', 'env', '-u', 'NODE_EXTRA_CA_CERTS'];
  return {
    name,
    ip,
    network,
    hostName,
    exec: (argv) => run([...inside, ...argv]),
    spawn(argv) {
      const child = new Background([...inside, ...argv]);
      t.teardown(() => child.stop('SIGKILL'));
      return child;
    },
  };
}

export async function virtualIpOf(hosts: Hosts, service: string): Promise<string> {
  return until(`the service ${service} has a virtual IP`, WAIT_MS, async () => {
    const found = json<{ addresses?: string[] }[]>(hosts.server, `services inspect ${service}`);
    return (await found.catch(() => []))[0]?.addresses?.[0];
  });
}

/** Each container of a network connects to the containers after it. */
async function connectContainers(
  connections: SteadyConnections,
  containers: readonly AppContainer[],
  virtualIp: string,
): Promise<void> {
  await Promise.all(containers.slice(1).map(startEcho));

  for (const [index, from] of containers.slice(0, -1).entries()) {
    const targets: { name: string; ip: string }[] = containers.slice(index + 1);
    if (SERVICE_CLIENTS.includes(from.hostName)) targets.push({ name: 'the service', ip: virtualIp });

    for (const { ip } of targets)
      await until(`${from.name} reaches ${ip}`, WAIT_MS, async () => (await pageAt(from, ip, 3)).isFetched);
    connections.start(
      from,
      targets.flatMap(({ name, ip }) => connectionsTo(`${from.name} to ${name}`, [ip])),
    );
  }
}

async function startStranger(hosts: Hosts, { network, ip }: AppContainer): Promise<void> {
  const loop = `while :; do busybox timeout 1 wget -qO- http://${ip}/; sleep 0.1; done`;
  const flags = `--name stranger-${network} --network ${network} -l overlayd.groups=stranger`;
  await shell(hosts.instance, `docker run -d ${flags} busybox sh -c '${loop}'`);
}

async function connectToMeshPorts(
  connections: SteadyConnections,
  hosts: Hosts,
  clients: Clients,
): Promise<void> {
  const { http, echo } = MESH_PORTS;
  for (const ports of [`${http}:80`, `${echo}:${ECHO_PORT}`, `${echo}:${ECHO_PORT}/udp`])
    await shell(hosts.home, `overlayd services publish web-home ${ports}`);

  for (const name of PUBLIC_HOSTS) {
    const [client, ip] = [clients[name], publicIpOf(hosts[name].host)];
    await until(`${name} has the mesh ports`, WAIT_MS, async () => {
      const services = await outputOf(hosts[name], 'overlayd services');
      return services.includes(`${echo}`) && (await pageAt(client, `${ip}:${http}`, 3)).isFetched;
    });
    connections.start(client, connectionsTo(`the mesh port of ${name}`, [ip], echo));
  }
}

/** The text is the page, or the error of curl. */
export async function pageAt(
  from: Place,
  target: string,
  limitSeconds: number,
): Promise<{ isFetched: boolean; text: string }> {
  const curl = ['curl', '-sS', '--noproxy', '*', '-m', `${limitSeconds}`, `http://${target}/`];
  const { status, stdout, stderr } = await from.exec(curl);
  return { isFetched: status === 0, text: stdout + stderr };
}

/**
 * On each network and host, the running container and a new one fetch the pages of all containers and of the
 * service by name. The clients fetch the page at home via the mesh ports. No request is repeated.
 */
export async function failedRequests(hosts: Hosts, { clients }: Traffic): Promise<string[]> {
  const failures: string[] = [];
  for (const [network, { hosts: names }] of Object.entries(NETWORKS)) {
    const pages = names.map((name) => `${network}-${name}`);
    const script = `for name in ${pages.join(' ')} shop-${network}; do busybox timeout 30 wget -qO- http://$name/; done`;
    const expected = new RegExp(`^${pages.join('\n')}\n(${pages.slice(1).join('|')})\n$`);
    await Promise.all(
      names.map(async (name) => {
        const fresh = `run --rm --network ${network} -l overlayd.groups=app busybox`;
        for (const command of [`exec ${network}-${name}`, fresh]) {
          const output = await outputOf(hosts[name], `docker ${command} sh -c '${script}'`);
          if (!expected.test(output)) failures.push(`${name}: docker ${command}: ${output}`);
        }
      }),
    );
  }

  for (const name of PUBLIC_HOSTS) {
    const { text } = await pageAt(clients[name], `${publicIpOf(hosts[name].host)}:${MESH_PORTS.http}`, 20);
    if (text !== 'web-home\n') failures.push(`the mesh port of ${name}: ${text}`);
  }
  return failures;
}

/** All that each stranger has received since its start. */
export function deniedPages(hosts: Hosts): Promise<string[]> {
  return Promise.all(POLICED.map((network) => shell(hosts.instance, `docker logs stranger-${network}`)));
}
