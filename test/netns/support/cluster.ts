/** A cluster of real daemons in a test bed, with what the tests wait for. */
import { existsSync, readFileSync, readdirSync, statSync } from 'node:fs';
import { join } from 'node:path';
import type { Test } from 'tap';
import { PROGRAM_ROOT } from '../../../agent/platform/base/program-root.ts';
import type { ClusterKind, DaemonOptions } from '../../../agent/clients/demo/daemon-command.ts';
import type { Container, Daemon, Host } from '../../../agent/clients/demo/hosts.ts';
import { runNow, until } from '../../../agent/clients/demo/process.ts';
import { Testbed } from '../../../agent/clients/demo/testbed.ts';
import type { TestbedOptions } from '../../../agent/clients/demo/testbed.ts';
import { ANSWER_SECONDS } from './traffic/answers.ts';
import { runInProcess } from './in-process.ts';

export interface ClusterOptions extends DaemonOptions {
  readonly hosts: number;
  readonly cluster?: ClusterKind | undefined;
  /** MTU of the underlay, bytes. */
  readonly mtu?: number;
  /** Every client command is a process of its own. */
  readonly realClients?: true;
  /** Further arguments of `overlayd run` that differ from host to host. */
  readonly argsOf?: (host: Host) => readonly string[];
}

export interface Cluster {
  readonly testbed: Testbed;
  /** One a host, in order; replace an entry after a restart. */
  readonly daemons: Daemon[];
}

/**
 * For `DaemonOptions.wrapper`: the capabilities of the shipped unit that outbound access and the fast path
 * need. Under sudo, the checkout may be in a home directory that is closed to others, and then the daemon
 * also needs the right to read it.
 */
const CAPABILITIES =
  statSync(PROGRAM_ROOT).uid === 0 ? '-all,+net_admin,+bpf' : '-all,+net_admin,+bpf,+dac_read_search';
export const RIGHTS = [
  'setpriv',
  `--bounding-set=${CAPABILITIES}`,
  `--inh-caps=${CAPABILITIES}`,
  '--no-new-privs',
];
const LOG_LINES = 25;

/** A test, or a benchmark that acts as one. */
export interface BedOwner {
  teardown(step: () => void): void;
  passing(): boolean;
}

/**
 * A test bed that goes with the test. When the test has failed, the logs of the daemons are shown. The
 * daemons audit their state often, and the test fails if an audit had to repair something.
 */
export function testbedFor(
  t: BedOwner,
  options: TestbedOptions = {},
): { testbed: Testbed; daemons: Daemon[] } {
  process.env['OVD_AUDIT_SECONDS'] ??= '3';
  const testbed = new Testbed({ runInProcess, ...options });
  const daemons: Daemon[] = [];
  t.teardown(() => {
    if (!t.passing()) {
      for (const daemon of daemons) {
        const log = daemon.log().trim().split('\n').slice(-LOG_LINES).join('\n');
        process.stderr.write(`--- log of ${daemon.host.name}\n${log}\n`);
      }
    }
    const repairs = testbed.hosts.flatMap(auditRepairs);
    testbed.close();
    if (repairs.length > 0) throw new Error(repairs.join('\n'));
  });
  return { testbed, daemons };
}

/** Reads the logs of all daemons that the host has run, including those that a restart has replaced. */
function auditRepairs({ name, scratch }: Host): string[] {
  return (existsSync(scratch) ? readdirSync(scratch) : [])
    .filter((file) => /^overlayd-\d+\.log$/.test(file))
    .flatMap((file) => readFileSync(join(scratch, file), 'utf8').match(/.*an audit had to correct.*/g) ?? [])
    .map((line) => `${name}: ${line}`);
}

/**
 * Starts a daemon on each of `hosts` new hosts, all joining the first, and waits until all know each other.
 */
export async function startCluster(t: Test, options: ClusterOptions): Promise<Cluster> {
  const { testbed, daemons } = testbedFor(t, {
    cluster: options.cluster,
    ...(options.mtu !== undefined && { mtu: options.mtu }),
    ...(options.realClients && { runInProcess: () => undefined }),
  });
  for (let made = 0; made < options.hosts; made++) testbed.addHost();
  for (const host of testbed.hosts) {
    const args = [...(options.args ?? []), ...(options.argsOf?.(host) ?? [])];
    daemons.push(host.startDaemon({ ...options, args }));
  }
  await Promise.all(daemons.map((daemon) => allKnown(daemon, options.hosts)));
  return { testbed, daemons };
}

/** Waits until `daemon` is ready and sees `hosts` hosts alive, itself included. */
export async function allKnown(daemon: Daemon, hosts: number): Promise<void> {
  await daemon.ready(hosts - 1);
}

/** Waits until `observer` sees the host called `name` alive at this underlay address. */
export async function seenAt(observer: Daemon, name: string, ip: string): Promise<void> {
  await until(`${observer.host.name} sees ${name} at ${ip}`, 30_000, async () => {
    const peer = (await observer.peers()).find((one) => one.name === name);
    return peer?.addr === ip && peer.dataPathAddr === ip && peer.state === 'alive';
  });
}

/** Waits until every daemon names the host of each container as the owner of its MAC. */
export async function allLearnt(daemons: readonly Daemon[], containers: readonly Container[]): Promise<void> {
  for (const daemon of daemons) {
    await until(`${daemon.host.name} knows who owns which MAC`, 10_000, async () => {
      const owners = new Map((await daemon.fdb()).map((row) => [row.mac, row.owner]));
      return containers.every((container) => owners.get(container.mac) === container.host.name);
    });
  }
}

/**
 * What Prometheus would read. The request comes from bash, which every machine has and which starts at once.
 */
export async function metricsOf(daemon: Daemon): Promise<string> {
  const request = 'GET /metrics HTTP/1.0\r\nHost: 127.0.0.1:9472\r\n\r\n';
  const script = 'exec 3<>/dev/tcp/127.0.0.1/9472 && printf %s "$0" >&3 && cat <&3';
  const { stdout } = await daemon.host.exec(['bash', '--norc', '-c', script, request]);
  return stdout.replace(/^[^]*?\r\n\r\n/, '');
}

/** Every ordered pair of containers on different hosts (or all pairs of different containers). */
export function pairs(containers: readonly Container[]): [Container, Container][] {
  return containers.flatMap((from) =>
    containers.filter((to) => to !== from).map((to): [Container, Container] => [from, to]),
  );
}

/**
 * One ping each for all pairs, IPv4 and IPv6; returns the pairs that had no answer, as text.
 * Give a short `waitSeconds` where silence is expected.
 */
export async function unreachable(
  containers: readonly Container[],
  waitSeconds = ANSWER_SECONDS,
): Promise<string[]> {
  const silent: string[] = [];
  for (const [from, to] of pairs(containers)) {
    const targets = [to.ipv4, to.ipv6];
    const results = await Promise.all(
      targets.map((target) => from.exec(['ping', '-n', '-c1', `-W${waitSeconds}`, target])),
    );
    for (const [index, result] of results.entries()) {
      if (result.status !== 0) silent.push(`${from.name} -> ${targets[index]}`);
    }
  }
  return silent;
}

/**
 * Signals overlayd itself. In the PID namespace of a Docker engine it is a child of nsenter, which does not
 * forward signals. Returns the id of the signalled process.
 */
export function signalDaemon({ process: { pid } }: Daemon, signal: NodeJS.Signals): number {
  const isWrapped = runNow(['ps', '-p', `${pid}`, '-o', 'comm=']).trim() === 'nsenter';
  const target = isWrapped ? Number(runNow(['ps', '--ppid', `${pid}`, '-o', 'pid='])) : pid;
  process.kill(target, signal);
  // nsenter stops itself when its child stops.
  if (isWrapped && signal === 'SIGCONT') process.kill(pid, signal);
  return target;
}

/** Runs `work` while the daemon's process is stopped, so that it forwards no packet and replaces no file. */
export async function whileFrozen<T>(daemon: Daemon, work: () => T | Promise<T>): Promise<T> {
  const pid = `${signalDaemon(daemon, 'SIGSTOP')}`;
  try {
    await until('all threads of the daemon are stopped', 30_000, () =>
      /^[T\s]+$/.test(runNow(['ps', '-L', '-p', pid, '-o', 'state='])),
    );
    return await work();
  } finally {
    signalDaemon(daemon, 'SIGCONT');
  }
}
