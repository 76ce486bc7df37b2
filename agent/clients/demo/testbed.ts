/**
 * A small data centre on one machine: hosts as network namespaces, joined by veth pairs to a bridge in a
 * namespace of its own.
 *
 *     host h1 [eth0 10.77.0.1]──veth──┐
 *     host h2 [eth0 10.77.0.2]──veth──┤ br0 (namespace "ul")
 *     host h3 [eth0 10.77.0.3]──veth──┘
 *
 * Nothing is ever made in the machine's own namespace, neither interface nor address, so any number of test
 * beds stand side by side. Everything goes when the process ends, also by Ctrl-C; after kill -9, when the
 * next test bed is made.
 */
import { mkdirSync, mkdtempSync, realpathSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { OverlaydError } from '../../platform/base/errors.ts';
import type { ClusterKind } from './daemon-command.ts';
import { Host } from './hosts.ts';
import { inNamespace, ip, ipBatch, run } from './process.ts';
import type { Finished } from './process.ts';
import { describeObstacle, tryTestbed } from './rights.js';
import { RunRecord, sweepLeftovers } from './run-record.ts';

export interface TestbedOptions {
  /** MTU of the underlay, bytes; default 1500. */
  readonly mtu?: number;
  /** The cluster that the daemons form; by default a closed one with encrypted networks. */
  readonly cluster?: ClusterKind | undefined;
  /** Runs a client command without a new process, or returns undefined if the command needs one. */
  readonly runInProcess?: (args: readonly string[]) => Promise<Finished> | undefined;
}

const HOSTS_MAX = 200;

export class Testbed {
  readonly id: string;
  readonly mtu: number;
  readonly cluster: ClusterKind;
  readonly runInProcess: TestbedOptions['runInProcess'];
  /** Directory for sockets, state and logs of everything in this test bed. */
  readonly scratch: string;
  readonly record: RunRecord;
  readonly hosts: Host[] = [];
  readonly #underlay: string;
  readonly #onExit = (): void => this.close();
  readonly #onSignal = (signal: NodeJS.Signals): void => {
    this.close();
    process.exit(signal === 'SIGINT' ? 130 : 143);
  };
  #closed = false;
  #numbers = 0;

  constructor(options: TestbedOptions = {}) {
    const problem = testbedProblem();
    if (problem !== undefined) throw new OverlaydError('OVL_DEMO_IMPOSSIBLE', problem.message, problem);
    sweepLeftovers();
    this.mtu = options.mtu ?? 1500;
    this.cluster = options.cluster ?? 'closed';
    this.runInProcess = options.runInProcess;
    this.scratch = mkdtempSync(join(realpathSync(tmpdir()), 'ovd-'));
    this.id = this.scratch.slice(-6);
    this.record = new RunRecord(this.id, this.scratch);
    process.once('exit', this.#onExit);
    for (const signal of ['SIGINT', 'SIGTERM', 'SIGHUP'] as const) process.once(signal, this.#onSignal);
    this.#underlay = this.addNamespace('ul');
    // Snooping would need a querier to let multicast through; a forward delay would hold new ports back for
    // seconds.
    ipBatch(
      [
        'link set lo up',
        `link add br0 mtu ${this.mtu} type bridge forward_delay 0 mcast_snooping 0`,
        'link set br0 up',
      ],
      this.#underlay,
    );
  }

  namespaceName(suffix: string): string {
    return `ovd-${this.id}-${suffix}`;
  }

  /** Creates an empty network namespace that is removed with the test bed, and returns its name. */
  addNamespace(suffix: string): string {
    const namespace = this.namespaceName(suffix);
    this.record.addNamespaces([namespace]);
    ip('netns', 'add', namespace);
    return namespace;
  }

  /** Makes a host with an underlay address, and nothing running in it. */
  addHost(name?: string): Host {
    const number = ++this.#numbers;
    if (number > HOSTS_MAX) {
      throw new OverlaydError('OVL_DEMO_IMPOSSIBLE', `a test bed holds at most ${HOSTS_MAX} hosts`);
    }
    const host = new Host(this, number, name);
    const { namespace, ipv4, ipv6, scratch } = host;
    this.record.addNamespaces([namespace]);
    const port = `p${number} netns ${this.#underlay} mtu ${this.mtu}`;
    ipBatch([
      `netns add ${namespace}`,
      `link add eth0 mtu ${this.mtu} netns ${namespace} type veth peer ${port}`,
    ]);
    this.ip('link', 'set', `p${number}`, 'master', 'br0', 'up');
    ipBatch(
      [
        'link set lo up',
        'link set eth0 up',
        `addr add ${ipv4}/24 dev eth0`,
        `addr add ${ipv6}/64 dev eth0 nodad`,
        // A default route: the daemon's default advertise address is the source address of it.
        'route add default via 10.77.0.254',
      ],
      namespace,
    );
    mkdirSync(scratch);
    this.hosts.push(host);
    return host;
  }

  /** Runs a command where the bridge is: there every underlay frame can be seen. */
  exec(argv: readonly string[], timeoutMs?: number): Promise<Finished> {
    return run(this.inside(argv), timeoutMs);
  }

  /** `ip` where the bridge is; host N is plugged in at pN. */
  ip(...args: string[]): string {
    return ip('-n', this.#underlay, ...args);
  }

  inside(argv: readonly string[]): string[] {
    return inNamespace(this.#underlay, argv);
  }

  /** Ends and removes everything. Blocking, so that it also works in an exit handler; safe to call twice. */
  close(): void {
    if (this.#closed) return;
    this.#closed = true;
    process.removeListener('exit', this.#onExit);
    for (const signal of ['SIGINT', 'SIGTERM', 'SIGHUP'] as const)
      process.removeListener(signal, this.#onSignal);
    this.record.clear();
  }
}

/** Why this process cannot make a test bed, and the fix; undefined when it can. */
export function testbedProblem(): { message: string; hint: string; exitCode: number } | undefined {
  const obstacle = tryTestbed();
  const script = process.env['npm_lifecycle_event'];
  const command = script === undefined ? process.argv.join(' ') : `npm run ${script}`;
  return obstacle && describeObstacle(obstacle, command);
}
