/**
 * The short connections of rolling-upgrade.test.ts, which open before, during and after each handover. They
 * go to containers, virtual IPs and published ports, and via the egress hosts. None is repeated.
 *
 * Each unencrypted network gets the service pool-NETWORK, with a backend on both public hosts. After its
 * upgrade, a host's kernel opens the connections to that service.
 */
import type { Test } from 'tap';
import { until } from '../../agent/clients/demo/process.ts';
import { outputOf, shell } from '../docker/bare-hosts.ts';
import { publicIpOf } from '../netns/support/cluster/homes.ts';
import {
  ECHO_PORT,
  SteadyConnections,
  connectionsTo,
  startEcho,
} from '../netns/support/traffic/steady-connections.ts';
import { WAIT_MS } from '../netns/support/cluster/tokens.ts';
import type { Place } from '../netns/support/traffic/traffic.ts';
import { LOG_FILE, PUBLIC_HOSTS } from './upgrade-cluster.ts';
import type { HostName, Hosts } from './upgrade-cluster.ts';
import type { EgressPath } from './upgrade-egress.ts';
import { MESH_PORTS, startContainer, virtualIpOf } from './upgrade-traffic.ts';
import type { AppContainer, Clients, Traffic } from './upgrade-traffic.ts';

const OPEN_MS = 500;
/** A connection lives longer than a handover, so some are open throughout each one. */
const LIFETIME_MS = 8_000;
const UNENCRYPTED = ['plain', 'guarded'];
/** Each backend of pool-plain publishes its echo with "-p", on its own host. */
const HOST_PORT = 8107;

interface Path {
  readonly from: Place;
  readonly to: string;
  readonly address: string;
  readonly port: number;
}

export class NewConnections {
  readonly #hosts: Hosts;
  readonly #containers: readonly AppContainer[];
  readonly #connections = new SteadyConnections(OPEN_MS);
  /** The clients keep the virtual IPs that they have resolved before the upgrade. */
  readonly #virtualIps = new Map<string, string>();

  private constructor(hosts: Hosts, containers: readonly AppContainer[]) {
    this.#hosts = hosts;
    this.#containers = containers;
  }

  /** Also adds lasting connections to the pools and the host ports. */
  static async start(
    t: Test,
    hosts: Hosts,
    traffic: Traffic,
    egressPaths: readonly EgressPath[],
  ): Promise<NewConnections> {
    const started = new NewConnections(hosts, traffic.containers);
    await startPools(t, hosts);
    const added = [...(await started.#pathsToPools()), ...pathsToPort(hosts, traffic.clients, HOST_PORT)];
    const paths = [
      ...added,
      ...pathsToPort(hosts, traffic.clients, MESH_PORTS.echo),
      ...(await started.#pathsBetweenApps()),
      ...egressPaths.map(({ from, to }) => ({ from, to, address: to, port: ECHO_PORT })),
    ];
    for (const path of paths) await started.#untilEchoes(t, path);

    for (const path of added)
      traffic.connections.start(path.from, connectionsTo(nameOf(path), [path.address], path.port));
    for (const place of new Set(paths.map(({ from }) => from))) started.#keepOpening(place, paths);
    return started;
  }

  /** Returns the paths on which a connection has ever failed, or on which none completes now. */
  failures(): Promise<string[]> {
    return this.#connections.stalled();
  }

  stop(): Promise<void> {
    return this.#connections.stop();
  }

  /** Waits until a client on the host connects to a virtual IP while the host's daemon is suspended. */
  async untilKernelOpens(name: HostName): Promise<void> {
    const host = this.#hosts[name];
    const path = await this.#pathToService(`plain-${name}`, 'pool-plain');
    await until(`the kernel of ${name} opens a connection`, WAIT_MS, async () => {
      await shell(host, 'systemctl kill --signal=STOP overlayd');
      const isOpened = await echoes(path);
      await shell(host, 'systemctl kill --signal=CONT overlayd');
      return isOpened;
    });
  }

  async #untilEchoes(t: Test, path: Path): Promise<void> {
    try {
      await until(nameOf(path), WAIT_MS, () => echoes(path));
    } catch (error) {
      const explain = `overlayd explain ${path.from.name} ${path.address} --port ${path.port}`;
      t.comment(await outputOf(this.#hosts.server, `${explain}; cat ${LOG_FILE}`));
      throw error;
    }
  }

  #keepOpening(place: Place, paths: readonly Path[]): void {
    const targets = paths
      .filter(({ from }) => from === place)
      .map((path) => ({ name: nameOf(path), address: path.address, port: path.port }));
    this.#connections.start(
      place,
      targets.map((target) => ({ ...target, protocol: 'tcp', lifetimeMs: LIFETIME_MS })),
    );
  }

  #pathsToPools(): Promise<Path[]> {
    const paths = UNENCRYPTED.flatMap((network) =>
      PUBLIC_HOSTS.map((name) => this.#pathToService(`${network}-${name}`, `pool-${network}`)),
    );
    return Promise.all(paths);
  }

  /** These paths are unencrypted, encrypted, through a router and relayed. shop-plain has one backend. */
  async #pathsBetweenApps(): Promise<Path[]> {
    return [
      this.#pathToContainer('guarded-server', 'guarded-instance'),
      this.#pathToContainer('vault-server', 'vault-instance'),
      this.#pathToContainer('web-instance', 'web-home'),
      this.#pathToContainer('vault-home', 'vault-cabin'),
      await this.#pathToService('plain-server', 'shop-plain'),
      await this.#pathToService('vault-server', 'shop-vault'),
      await this.#pathToService('web-home', 'shop-web'),
    ];
  }

  #pathToContainer(from: string, to: string): Path {
    return { from: this.#container(from), to, address: this.#container(to).ip, port: ECHO_PORT };
  }

  async #pathToService(from: string, to: string): Promise<Path> {
    const address = this.#virtualIps.get(to) ?? (await virtualIpOf(this.#hosts, to));
    this.#virtualIps.set(to, address);
    return { from: this.#container(from), to, address, port: ECHO_PORT };
  }

  #container(name: string): AppContainer {
    return this.#containers.find((container) => container.name === name)!;
  }
}

async function startPools(t: Test, hosts: Hosts): Promise<void> {
  for (const network of UNENCRYPTED)
    for (const hostName of PUBLIC_HOSTS) {
      const ports = ['tcp', 'udp'].map((protocol) => `-p ${HOST_PORT}:${ECHO_PORT}/${protocol}`);
      const flags = `-l overlayd.service=pool-${network} ${network === 'plain' ? ports.join(' ') : ''}`;
      const name = `pool-${network}-${hostName}`;
      await startEcho(await startContainer(t, hosts, { name, hostName, network, flags }));
    }
}

function pathsToPort(hosts: Hosts, clients: Clients, port: number): Path[] {
  return PUBLIC_HOSTS.map((name) => {
    return {
      from: clients[name],
      to: `port ${port} of ${name}`,
      address: publicIpOf(hosts[name].host),
      port,
    };
  });
}

function nameOf({ from, to }: Path): string {
  return `${from.name} to ${to}`;
}

async function echoes({ from, address, port }: Path): Promise<boolean> {
  const script = `exec 3<>/dev/tcp/${address}/${port} && echo hello >&3 && head -n 1 <&3`;
  // Bash would read its start-up file, because its standard input is a socket.
  return (await from.exec(['timeout', '1', 'bash', '--norc', '-c', script])).stdout === 'hello\n';
}
