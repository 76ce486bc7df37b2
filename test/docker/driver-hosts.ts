/** Hosts with a Docker engine each, and overlayd as its network driver in the same namespaces. */
import { existsSync, readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import type { Test } from 'tap';
import type { ClusterKind } from '../../agent/clients/demo/daemon-command.ts';
import type { Daemon, Host } from '../../agent/clients/demo/hosts.ts';
import { until } from '../../agent/clients/demo/process.ts';
import type { Testbed } from '../../agent/clients/demo/testbed.ts';
import { testbedProblem } from '../../agent/clients/demo/testbed.ts';
import { allKnown, signalDaemon, testbedFor } from '../netns/support/cluster.ts';
import type { BedOwner } from '../netns/support/cluster.ts';
import { endpointInterfaces } from '../netns/support/overlay/endpoint-interfaces.ts';
import { rootTest } from '../netns/support/guard.ts';
import type { DockerContainer, DockerdOptions } from './engine.ts';
import { Engine, engineProblem } from './engine.ts';
import { ANSWER_SECONDS } from '../netns/support/traffic/answers.ts';

const HTTP_SECONDS = '5';
const HTTP_READY_MS = 10_000;

export interface DriverOptions {
  readonly hosts: number;
  /** The names of the hosts, instead of h1, h2 and so on. */
  readonly names?: readonly string[];
  /** Further arguments of `overlayd run`. */
  readonly args?: readonly string[];
  /** Further arguments that differ from host to host. */
  readonly argsOf?: (index: number) => readonly string[];
  readonly cluster?: ClusterKind;
  readonly dockerd?: DockerdOptions;
  /** By host, the main.js of its first daemon, if that is not the current build. */
  readonly programs?: readonly string[];
  /** Where the driver of a host listens; default: where Docker looks. */
  readonly pluginOf?: (index: number) => string;
}

/** Runs `body`, or skips (or fails) it where no engine can run. */
export function dockerTest(name: string, body: (t: Test) => Promise<void>): void {
  rootTest(name, testbedProblem()?.message ?? engineProblem(), body);
}

export async function untilDown(observer: Daemon, host: Host): Promise<void> {
  await until(`${observer.host.name} sees that ${host.name} is down`, 30_000, async () => {
    const peers = await observer.json<{ name: string; state: string }[]>('peers');
    return !peers.some(({ name, state }) => name === host.name && ['alive', 'suspect'].includes(state));
  });
}

export class DriverHosts {
  readonly testbed: Testbed;
  readonly engines: readonly Engine[];
  readonly daemons: Daemon[];
  readonly #options: DriverOptions;

  private constructor(
    testbed: Testbed,
    engines: readonly Engine[],
    daemons: Daemon[],
    options: DriverOptions,
  ) {
    this.testbed = testbed;
    this.engines = engines;
    this.daemons = daemons;
    this.#options = options;
  }

  /** overlayd stands before dockerd, as its unit says. */
  static async start(t: BedOwner, options: DriverOptions): Promise<DriverHosts> {
    const { testbed, daemons } = testbedFor(t, { cluster: options.cluster });
    for (let made = 0; made < options.hosts; made++) testbed.addHost(options.names?.[made]);
    const engines = await Promise.all(testbed.hosts.map((host) => Engine.hold(host)));
    const hosts = new DriverHosts(testbed, engines, daemons, options);
    for (const index of engines.keys()) hosts.startDaemon(index, options.programs?.[index]);
    await Promise.all(daemons.map((daemon) => allKnown(daemon, options.hosts)));
    await Promise.all(engines.map((engine) => engine.startDockerd(options.dockerd)));
    return hosts;
  }

  engine(index: number): Engine {
    const engine = this.engines[index];
    if (engine === undefined) throw new Error(`no engine ${index}`);
    return engine;
  }

  daemon(index: number): Daemon {
    const daemon = this.daemons[index];
    if (daemon === undefined) throw new Error(`no daemon ${index}`);
    return daemon;
  }

  host(index: number): Host {
    return this.engine(index).host;
  }

  /** On first or again; a second one finds the state of the first. */
  startDaemon(index: number, program?: string): Daemon {
    const engine = this.engine(index);
    const { pluginOf = () => '/run/docker/plugins/overlayd.sock', args: more = [] } = this.#options;
    const args = ['--docker-socket', engine.socket, '--docker-plugin', pluginOf(index), ...more];
    args.push(...(this.#options.argsOf?.(index) ?? []));
    const daemon = engine.host.startDaemon({ wrapper: engine.wrapper, args, program });
    this.daemons[index] = daemon;
    return daemon;
  }

  /** kill -9 of overlayd itself, not only of the nsenter that started it. */
  async killDaemon(index: number): Promise<void> {
    const daemon = this.daemon(index);
    await daemon.stop('SIGKILL');
    const isGone = (): Promise<boolean> =>
      daemon.status().then(
        () => false,
        () => true,
      );
    await until(`${daemon.host.name}: overlayd is gone`, 10_000, isGone);
  }

  async stopDaemon(index: number, signal: NodeJS.Signals = 'SIGTERM'): Promise<void> {
    const { process: nsenter, host } = this.daemon(index);
    signalDaemon(this.daemon(index), signal);
    await until(`${host.name}: overlayd ends`, 30_000, () => !nsenter.running);
  }

  async restartDaemon(index: number): Promise<void> {
    await this.startDaemon(index).ready(this.engines.length - 1);
  }

  /** Runs the step while the other hosts list this one as down, so that its containers block no name. */
  async whileDown(index: number, step: () => Promise<unknown>): Promise<void> {
    await this.stopDaemon(index);
    for (const daemon of this.daemons.toSpliced(index, 1)) await untilDown(daemon, this.host(index));
    await step();
    await this.restartDaemon(index);
  }

  /** `docker network create` on every host, with `first` further words on the first one only. */
  async createNetwork(
    name: string,
    first: readonly string[] = [],
    all: readonly string[] = [],
  ): Promise<void> {
    for (const [index, engine] of this.engines.entries()) {
      const more = index === 0 ? [...first, ...all] : all;
      await engine.docker('network', 'create', '-d', 'overlayd', '--ipam-driver', 'overlayd', ...more, name);
      if (index === 0) await this.networkKnown(name);
    }
  }

  /** Waits until every host knows the network. */
  async networkKnown(name: string): Promise<void> {
    for (const daemon of this.daemons) {
      await until(`${daemon.host.name} knows the network ${name}`, 10_000, async () => {
        return (await daemon.status()).networks.some((network) => network.name === name);
      });
    }
  }

  /** Waits until every Docker has the network that `overlayd networks create` has made. */
  async inDocker(name: string): Promise<void> {
    for (const engine of this.engines)
      await until(`Docker on ${engine.host.name} has the network ${name}`, 30_000, async () => {
        return (await engine.tryDocker('network', 'inspect', name)).status === 0;
      });
  }

  /** What is left on a host though no container is: interfaces, endpoints, records. */
  async leftovers(index: number): Promise<string[]> {
    const interfaces = endpointInterfaces(this.host(index)).map((name) => `interface ${name}`);
    const records = this.records(index).filter(({ kind }) => kind !== 'network' && kind !== 'pool');
    // On the network of the configuration the host itself may speak.
    const fdb = (await this.daemon(index).fdb()).filter(({ network }) => network !== 'overlay');
    return [
      ...interfaces,
      ...records.filter(({ use }) => use !== 'gateway').map(({ kind, key }) => `record ${kind} ${key}`),
      ...fdb.filter(({ local }) => local).map(({ mac }) => `forwarding entry ${mac}`),
    ];
  }

  /** What stands in the driver's file. */
  records(
    index: number,
  ): { kind: string; key: string; use: string | undefined; value: Record<string, unknown> }[] {
    const live = new Map<string, [string, string, Record<string, unknown>]>();
    for (const line of readLines(this.#stateFile(index))) {
      const id = `${line[0]} ${line[1]}`;
      if (line[2] === null || line[0] === 'boot') live.delete(id);
      else live.set(id, [line[0], line[1], line[2]]);
    }
    return [...live.values()].map(([kind, key, value]) => ({
      kind,
      key,
      value,
      use: value['use'] as string | undefined,
    }));
  }

  /** While overlayd is down: makes all that it wrote down old enough to be judged. */
  age(index: number, seconds: number): void {
    const file = this.#stateFile(index);
    const lines = readLines(file).map(([kind, key, value]) => {
      if (kind === 'boot') return JSON.stringify([kind, key, value]);
      const sinceMs = Number(value?.['sinceMs'] ?? 0) - seconds * 1000;
      return JSON.stringify([kind, key, value === null ? null : { ...value, sinceMs }]);
    });
    writeFileSync(file, lines.map((line) => `${line}\n`).join(''));
  }

  #stateFile(index: number): string {
    return join(this.host(index).scratch, 'state', 'docker.jsonl');
  }
}

function readLines(file: string): [string, string, Record<string, unknown> | null][] {
  if (!existsSync(file)) return [];
  const lines = readFileSync(file, 'utf8')
    .split('\n')
    .filter((line) => line !== '');
  return lines.map((line) => JSON.parse(line) as [string, string, Record<string, unknown> | null]);
}

/** Pairs of containers between which ping or HTTP fails for longer than servers take to start, as text. */
export async function failures(
  containers: readonly DockerContainer[],
  pingSeconds = ANSWER_SECONDS,
): Promise<string[]> {
  const failed: string[] = [];
  for (const from of containers) {
    for (const to of containers.filter((other) => other !== from)) {
      const pair = `${from.name} -> ${to.name} (${to.ipv4})`;
      const ping = await from.exec(['ping', '-n', '-c1', `-W${pingSeconds}`, to.ipv4]);
      if (ping.status !== 0) failed.push(`ping ${pair}`);
      const wget = ['timeout', HTTP_SECONDS, 'busybox', 'wget', '-qO-', `http://${to.ipv4}/`];
      let page = '';
      await until(pair, HTTP_READY_MS, async () => {
        const { stdout, stderr } = await from.exec(wget);
        page = (stdout + stderr).trim();
        return page === to.name;
      }).catch(() => failed.push(`http ${pair}: ${page}`));
    }
  }
  return failed;
}

export async function ipv6Of({ engine, name }: DockerContainer, network: string): Promise<string> {
  return (await engine.container(name, network)).ipv6;
}
