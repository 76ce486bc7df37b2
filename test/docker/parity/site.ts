/**
 * One run of a scenario: its networks and containers, on a bridge or on overlayd.
 *
 * Results name containers instead of addresses, and networks by the scenario's names, so that runs can be
 * compared.
 */
import type { Host } from '../../../agent/clients/demo/hosts.ts';
import type { Background } from '../../../agent/clients/demo/process.ts';
import type { DriverHosts } from '../driver-hosts.ts';
import type { DockerContainer, Engine } from '../engine.ts';

export const PLACEMENTS = ['bridge', 'one host', 'two hosts'] as const;
export type Placement = (typeof PLACEMENTS)[number];

/** What all runs share. */
export interface Lab {
  readonly hosts: Pick<DriverHosts, 'engines' | 'engine' | 'networkKnown' | 'stopDaemon' | 'restartDaemon'>;
  /** A machine on the hosts' LAN, without Docker or overlayd. */
  readonly outside: Host;
  /** The addresses to which a container sends its DNS queries. */
  dnsServersOf(container: DockerContainer): Promise<readonly string[]>;
  /** Repeats a container's health check, where the runtime does not. */
  startHealthChecks?(container: DockerContainer): Background;
}

export interface Network {
  /** Docker's name: the scenario's name with a suffix that is unique to the run. */
  readonly name: string;
  /** The subnets are `${ipv4}0.0/16` and `${ipv6}/64`, so `${ipv4}0.9` and `${ipv6}9` are addresses. */
  readonly ipv4: string;
  readonly ipv6: string;
}

export interface NetworkOptions {
  readonly ipv6?: boolean;
  /** Leaves the IPv4 subnet to the driver, so `Network.ipv4` does not apply. */
  readonly isIpv4Chosen?: boolean;
  /** A bridge network on the first host in every placement. */
  readonly isBridge?: boolean;
  /** Further arguments of `docker network create`. */
  readonly args?: (network: Network) => readonly string[];
}

export interface ContainerOptions {
  /** On the second host, if the placement has one. */
  readonly far?: boolean;
  /** Further arguments of `docker run`. */
  readonly args?: readonly string[];
}

/** Each lookup sends this many queries, so that an answer which is only sometimes wrong shows. */
const QUERIES = 10;
const REQUESTS = 20;
const ADDRESS = /\b\d+\.\d+\.\d+\.\d+\b|\bfd[0-9a-f]{2}:[0-9a-f:]+/g;
/** The service blocks of the subnets that `network` chooses. */
const VIRTUAL_IP = /^(10\.\d+\.(17[6-9]|18\d|19[01])\.|fd50:\d+::bfff:)/;

let networksMade = 0;

export class Site {
  readonly lab: Lab;
  readonly placement: Placement;
  readonly near: Engine;
  /** The same as `near`, unless the placement has two hosts. */
  readonly far: Engine;
  readonly #networks: { readonly label: string; readonly name: string; readonly engines: Engine[] }[] = [];
  readonly #labels = new Map<string, string>();
  readonly #cleanUps: (() => Promise<unknown>)[] = [];

  constructor(lab: Lab, placement: Placement) {
    this.lab = lab;
    this.placement = placement;
    this.near = lab.hosts.engine(0);
    this.far = lab.hosts.engine(placement === 'two hosts' ? 1 : 0);
    this.label(lab.outside.ipv4, 'outside');
  }

  /** The arguments of `docker network create` that choose the driver. */
  get driver(): string[] {
    return this.placement === 'bridge' ? ['-d', 'bridge'] : ['-d', 'overlayd', '--ipam-driver=overlayd'];
  }

  async network(label: string, options: NetworkOptions = {}): Promise<Network> {
    const number = ++networksMade;
    // The subnets start above the LAN of the test bed, 10.77.0.0/24.
    const network = { name: `${label}-${number}`, ipv4: `10.${100 + number}.`, ipv6: `fd50:${number}::` };
    const args = [
      ...(options.isBridge ? ['-d', 'bridge'] : this.driver),
      ...(options.isIpv4Chosen ? [] : [`--subnet=${network.ipv4}0.0/16`]),
      ...(options.ipv6 ? ['--ipv6', `--subnet=${network.ipv6}/64`] : []),
      ...(options.args?.(network) ?? []),
    ];
    const engines: Engine[] = [];
    this.#networks.push({ label, name: network.name, engines });
    for (const engine of options.isBridge ? [this.near] : this.#engines) {
      if (engine !== this.near) await this.lab.hosts.networkKnown(network.name);
      await engine.docker('network', 'create', ...args, network.name);
      engines.push(engine);
    }
    return network;
  }

  /** Runs a container that answers HTTP on port 80 with its name. */
  async run(name: string, network: Network, options: ContainerOptions = {}): Promise<DockerContainer> {
    const engine = options.far ? this.far : this.near;
    await engine.run(name, network.name, { args: options.args ?? [] });
    const container = await this.inspect({ engine, name }, network);
    if (this.lab.startHealthChecks && options.args?.some((arg) => arg.startsWith('--health-cmd')))
      this.keep(this.lab.startHealthChecks(container));
    return container;
  }

  /** `docker network connect`. Results show the new addresses as `NAME@NETWORK`. */
  async connect(container: DockerContainer, network: Network, ...args: readonly string[]): Promise<void> {
    await container.engine.docker('network', 'connect', ...args, network.name, container.name);
    await this.inspect(container, network, `${container.name}@${this.plain(network.name)}`);
  }

  /** Reads a container again after a start, which changes its process and perhaps its addresses. */
  async inspect(
    { engine, name }: Pick<DockerContainer, 'engine' | 'name'>,
    network: Network,
    label: string = name,
  ): Promise<DockerContainer> {
    const container = await engine.container(name, network.name);
    for (const address of [container.ipv4, container.ipv6]) this.label(address, label);
    return container;
  }

  /** Results show `label` in place of the address. */
  label(address: string, label: string): void {
    this.#labels.set(address, label);
  }

  /** Replaces the addresses and network names in a text with their labels. */
  plain(text: string): string {
    const labelled = text.replaceAll(
      ADDRESS,
      (address) => this.#labels.get(address) ?? (VIRTUAL_IP.test(address) ? 'virtual IP' : address),
    );
    return this.#networks.reduce((result, { label, name }) => result.replaceAll(name, label), labelled);
  }

  /** Stops the process at the end of the run. */
  keep(background: Background): Background {
    this.atEnd(() => background.stop('SIGKILL'));
    return background;
  }

  /** Undoes a change to a host at the end of the run, because the next run has the same hosts. */
  atEnd(cleanUp: () => Promise<unknown>): void {
    this.#cleanUps.push(cleanUp);
  }

  /** Runs `action` while the overlayd of one host is stopped. A run on a bridge network only runs it. */
  async withoutOverlayd(engine: Engine, action: () => Promise<unknown>): Promise<void> {
    const { hosts } = this.lab;
    const index = hosts.engines.indexOf(engine);
    if (this.placement !== 'bridge') await hosts.stopDaemon(index);
    try {
      await action();
    } finally {
      if (this.placement !== 'bridge') await hosts.restartDaemon(index);
    }
  }

  /**
   * Asks the container's resolver. A query is in the syntax of dig: `db`, `db AAAA`, `-x 10.0.0.2`,
   * `db +tcp`. The result is the sorted records, `empty`, `forwarded` (to the host's DNS server), another
   * response code such as `SERVFAIL`, or `no response`. A truncated response, seen with `+ignore`, is
   * `truncated`. Responses that differ from query to query are joined by ` | `.
   */
  async lookUp(from: DockerContainer, query: string): Promise<string> {
    const options = ['+noall', '+comments', '+answer', '+authority', '+time=5', '+tries=2'];
    const servers = await this.lab.dnsServersOf(from);
    const queries = Array.from({ length: QUERIES }, (_, i) => [
      ...query.split(' '),
      `@${servers[i % servers.length]}`,
    ]).flat();
    const { stdout } = await from.exec(['dig', ...options, ...queries]);
    const responses = stdout.split('->>HEADER<<-').slice(1);
    const results = responses.map((response) => this.#summary(response));
    return distinct(responses.length < QUERIES ? [...results, 'no response'] : results, ' | ');
  }

  /** The answer records that dig prints for its arguments. */
  async dig(from: DockerContainer, ...args: readonly string[]): Promise<string[]> {
    const [server] = await this.lab.dnsServersOf(from);
    const { stdout } = await from.exec(['dig', `@${server}`, '+noall', '+answer', ...args]);
    return stdout.trim().split('\n');
  }

  /** The results of several lookups, in order. */
  lookUpAll(from: DockerContainer, ...queries: readonly string[]): Promise<string[]> {
    return Promise.all(queries.map((query) => this.lookUp(from, query)));
  }

  /**
   * Sends HTTP requests from inside a container to `HOST` or `HOST:PORT`, each with its own lookup. The
   * result is the sorted names of the containers that answered. It includes `failed` if a request failed,
   * which ends the series.
   */
  async fetch(from: DockerContainer, target: string, count: number = REQUESTS): Promise<string> {
    const request = `timeout 5 wget -qO- http://${target}/ || { echo failed; break; }`;
    const output = await from.docker('sh', '-c', `for i in ${'x '.repeat(count)}; do ${request}; done`);
    return distinct(output.split('\n'), ' ');
  }

  /**
   * One HTTP request from a machine to `ADDRESS:PORT`. The result is the name of the container, or `failed`.
   */
  async fetchFrom(machine: Host, target: string): Promise<string> {
    const { status, stdout } = await machine.exec([
      'timeout',
      '5',
      'busybox',
      'wget',
      '-qO-',
      `http://${target}/`,
    ]);
    return status === 0 ? stdout.trim() : 'failed';
  }

  /** Removes all containers and the networks of this run. */
  async close(): Promise<void> {
    await Promise.all(this.#cleanUps.map((cleanUp) => cleanUp()));
    await Promise.all(
      this.#engines.map(async (engine) => {
        const containers = await engine.query<{ Id: string }[]>('/containers/json?all=1');
        if (containers.length > 0) await engine.docker('rm', '-f', ...containers.map(({ Id }) => Id));
        const networks = this.#networks.filter(({ engines }) => engines.includes(engine));
        if (networks.length > 0) await engine.docker('network', 'rm', ...networks.map(({ name }) => name));
      }),
    );
  }

  get #engines(): Engine[] {
    return [...new Set([this.near, this.far])];
  }

  #summary(response: string): string {
    if (/^outside\.\s.*\sSOA\s/m.test(response)) return 'forwarded';
    if (/;; flags:[^;]* tc\b/.test(response)) return 'truncated';
    const [, status = ''] = /status: (\w+)/.exec(response) ?? [];
    if (status !== 'NOERROR') return status;
    const records = [...response.matchAll(/^[^;\s]+\s+\d+\s+IN\s+\w+\s+(.+)$/gm)];
    const values = records.map(([, value = '']) => this.plain(value));
    return values.sort().join(' ') || 'empty';
  }
}

function distinct(values: readonly string[], separator: string): string {
  return [...new Set(values)].sort().join(separator);
}
