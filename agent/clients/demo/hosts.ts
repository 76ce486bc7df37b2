/**
 * A host of the test bed (a network namespace with an underlay address), its daemon and its containers.
 *
 * A container here is what Docker's macvlan driver makes, without Docker: a namespace with a macvlan child of
 * the host's TAP in it, one IPv4 and one IPv6 address, and the MAC that Docker would give.
 */
import { mkdirSync } from 'node:fs';
import { join } from 'node:path';
import { statusApi } from '../../inspect/status/api.ts';
import type { Peer, Status } from '../../inspect/status/schemas.ts';
import { networksApi } from '../../overlay/networks/commands/api.ts';
import type { FdbEntry } from '../../overlay/networks/schemas.ts';
import { ApiClient } from '../../platform/api/client.ts';
import { OverlaydError } from '../../platform/base/errors.ts';
import { Background, inNamespace, ip, ipBatch, run, until } from './process.ts';
import type { Finished } from './process.ts';
import { MAIN, daemonCommand, needsEnrolment } from './daemon-command.ts';
import type { ClusterKind, DaemonOptions } from './daemon-command.ts';
import { READY_MS, enrol } from './enrolment.ts';
import type { RunRecord } from './run-record.ts';

/** The test bed (testbed.ts), as its hosts see it. */
export interface HostTestbed {
  readonly scratch: string;
  readonly record: RunRecord;
  readonly cluster: ClusterKind;
  readonly hosts: readonly Host[];
  readonly runInProcess: ((args: readonly string[]) => Promise<Finished> | undefined) | undefined;
  namespaceName(suffix: string): string;
  addNamespace(suffix: string): string;
  addHost(): Host;
  inside(argv: readonly string[]): string[];
  ip(...args: string[]): string;
}

export interface ContainerOptions {
  /** Parent interface in the host; default tap0. */
  readonly parent?: string;
  readonly mode?: 'bridge' | 'vepa' | 'private';
  /** IPv4 address; the IPv6 address and the MAC follow from it. Default: 10.42.HOST.2, .3, … */
  readonly ipv4?: string;
  readonly mac?: string;
}

/** A place to run commands in. */
export class Namespace {
  readonly name: string;
  readonly namespace: string;
  readonly scratch: string;
  #backgrounds = 0;

  constructor(name: string, namespace: string, scratch: string) {
    this.name = name;
    this.namespace = namespace;
    this.scratch = scratch;
  }

  inside(argv: readonly string[]): string[] {
    return inNamespace(this.namespace, argv);
  }

  exec(argv: readonly string[], timeoutMs?: number, input?: string | Uint8Array): Promise<Finished> {
    return run(this.inside(argv), timeoutMs, input);
  }

  /** Starts a process that runs on; it ends with the test bed at the latest. */
  spawn(argv: readonly string[]): Background {
    const label = `${this.name}-${++this.#backgrounds}-${(argv[0] ?? '').split('/').at(-1)}`;
    return new Background(this.inside(argv), join(this.scratch, `${label}.log`));
  }

  ip(...args: string[]): string {
    return ip('-n', this.namespace, ...args);
  }
}

export class Host extends Namespace {
  readonly testbed: HostTestbed;
  /** 1, 2, 3 …: the last part of its underlay addresses. */
  readonly number: number;
  readonly ipv4: string;
  readonly ipv6: string;
  readonly containers: Container[] = [];
  #daemons = 0;
  #containers = 0;

  constructor(testbed: HostTestbed, number: number, name = `h${number}`) {
    super(name, testbed.namespaceName(name), join(testbed.scratch, name));
    this.testbed = testbed;
    this.number = number;
    this.ipv4 = `10.77.0.${number}`;
    this.ipv6 = `fd77::${number.toString(16)}`;
  }

  /** Starts `overlayd run`; a second start on the same host finds the state and the TAP of the first. */
  startDaemon(options: DaemonOptions = {}): Daemon {
    return new Daemon(this, options, join(this.scratch, `overlayd-${++this.#daemons}.log`));
  }

  addContainer(options: ContainerOptions = {}): Container {
    const serial = ++this.#containers;
    const name = `${this.name}c${serial}`;
    const namespace = this.testbed.addNamespace(name);
    const ipv4 = options.ipv4 ?? `10.42.${this.number}.${serial + 1}`;
    const ipv6 = ipv6For(ipv4);
    const mac = options.mac ?? macFor(ipv4);
    const { parent = 'tap0', mode = 'bridge' } = options;
    // Made on the host and then moved, as Docker does it: overlayd sees it before it goes.
    const child = `ov${this.number}c${serial}`;
    this.ip('link', 'add', 'link', parent, 'name', child, 'address', mac, 'type', 'macvlan', 'mode', mode);
    this.ip('link', 'set', child, 'netns', namespace, 'name', 'eth0');
    bringUp(namespace, ipv4, ipv6);
    const scratch = join(this.scratch, name);
    mkdirSync(scratch);
    const container = new Container(this, { name, namespace, scratch, ipv4, ipv6, mac });
    this.containers.push(container);
    return container;
  }
}

/**
 * `overlayd run` in a host. The queries use the admin API, so they see only what a user can see. They run in
 * this process, because that is much cheaper than starting a command.
 */
export class Daemon {
  readonly host: Host;
  readonly socket: string;
  readonly process: Background;
  readonly #api: ApiClient;
  readonly #enrolment: Promise<void>;

  constructor(host: Host, options: DaemonOptions, logFile: string) {
    this.host = host;
    this.socket = socketOf(host);
    this.#api = new ApiClient(this.socket);
    this.process = new Background(host.inside(daemonCommand(host, this.socket, options)), logFile);
    host.testbed.record.addProcess(this.process.pid);
    this.#enrolment = this.#enrol(options);
    // `ready` reports a failure.
    this.#enrolment.catch(() => undefined);
  }

  async #enrol(options: DaemonOptions): Promise<void> {
    const { hosts, cluster } = this.host.testbed;
    const [seed] = options.join ?? hosts;
    const issuer = hosts.find(({ ipv4 }) => ipv4 === seed?.ipv4);
    if (issuer === undefined || !needsEnrolment(this.host, options)) return;
    await enrol({
      socket: this.socket,
      issuerSocket: socketOf(issuer),
      isEncrypted: cluster === 'closed',
      isRunning: () => this.process.running,
    });
  }

  /** Runs a client verb against this daemon. */
  client(...args: string[]): Promise<Finished> {
    const all = [...args, '--socket', this.socket];
    return (
      this.host.testbed.runInProcess?.(all) ?? run(this.host.inside([process.execPath, MAIN, ...all]), 60_000)
    );
  }

  /** A client verb that must succeed, with `-o json`, parsed. */
  async json<T>(...args: string[]): Promise<T> {
    const done = await this.client(...args, '-o', 'json');
    if (done.status !== 0 && done.stdout.trim() === '') throw this.#failure(done);
    return JSON.parse(done.stdout) as T;
  }

  status(): Promise<Status> {
    return this.#api.ask(statusApi.status);
  }

  peers(): Promise<Peer[]> {
    return this.#api.ask(statusApi.peers);
  }

  fdb(): Promise<FdbEntry[]> {
    return this.#api.ask(networksApi.fdb);
  }

  /**
   * Waits until the daemon is ready and sees at least `peers` other hosts alive; fails at once when it ends.
   */
  async ready(peers = 0): Promise<void> {
    await this.#enrolment;
    await until(`${this.host.name} is ready and sees ${peers} others`, READY_MS, async () => {
      if (!this.process.running) {
        const message = `${this.host.name}: overlayd exited: ${tail(this.log())}`;
        throw new OverlaydError('OVL_DEMO_DAEMON_ENDED', message);
      }
      const status = await this.status().catch(() => undefined);
      return status !== undefined && status.ready && status.peers.alive >= peers;
    });
  }

  async stop(signal: NodeJS.Signals = 'SIGTERM'): Promise<void> {
    await this.process.stop(signal);
  }

  log(): string {
    return this.process.log();
  }

  #failure(done: Finished): OverlaydError {
    const verb = done.argv.slice(done.argv.indexOf(MAIN) + 1, -2).join(' ');
    const message = `${this.host.name}: overlayd ${verb}: exit ${done.status}: ${done.stderr.trim()}`;
    return new OverlaydError('OVL_DEMO_CLIENT_FAILED', `${message}\nits log ends with:\n${tail(this.log())}`);
  }
}

export class Container extends Namespace {
  readonly host: Host;
  readonly ipv4: string;
  readonly ipv6: string;
  readonly mac: string;

  constructor(
    host: Host,
    parts: { name: string; namespace: string; scratch: string; ipv4: string; ipv6: string; mac: string },
  ) {
    super(parts.name, parts.namespace, parts.scratch);
    this.host = host;
    this.ipv4 = parts.ipv4;
    this.ipv6 = parts.ipv6;
    this.mac = parts.mac;
  }

  /** Ends what runs in it and removes it with its interface. */
  remove(): void {
    this.host.testbed.record.removeNamespace(this.namespace);
    this.host.containers.splice(this.host.containers.indexOf(this), 1);
  }
}

/** Gives eth0 of a container's namespace its addresses, and brings it up. */
export function bringUp(namespace: string, ipv4: string, ipv6: string): void {
  ipBatch(
    [
      'link set lo up',
      `addr add ${ipv4}/16 dev eth0`,
      `addr add ${ipv6}/64 dev eth0 nodad`,
      'link set eth0 up',
    ],
    namespace,
  );
}

/** Docker's rule: 02:42 and the four bytes of the address. */
function macFor(ipv4: string): string {
  return ['02', '42', ...ipv4.split('.').map((byte) => Number(byte).toString(16).padStart(2, '0'))].join(':');
}

/** fd42:: with the IPv4 address in the last 32 bits. */
function ipv6For(ipv4: string): string {
  const [a = 0, b = 0, c = 0, d = 0] = ipv4.split('.').map(Number);
  return `fd42::${((a << 8) | b).toString(16)}:${((c << 8) | d).toString(16)}`;
}

function socketOf({ scratch }: Host): string {
  return join(scratch, 'overlayd.sock');
}

function tail(text: string): string {
  return text.trim().split('\n').slice(-15).join('\n');
}
