/**
 * A host on which Podman, containerd or Nomad use their default paths. It has the namespaces of an Engine,
 * with private copies of the directories that these runtimes and overlayd's plugins are installed in.
 */
import { existsSync, mkdirSync, writeFileSync } from 'node:fs';
import { dirname, join } from 'node:path';
import { fileURLToPath } from 'node:url';
import type { DaemonOptions } from '../../agent/clients/demo/daemon-command.ts';
import type { Daemon, Host } from '../../agent/clients/demo/hosts.ts';
import { Background, run, runNow, until } from '../../agent/clients/demo/process.ts';
import { PROGRAM_ROOT } from '../../agent/platform/base/program-root.ts';
import { attachmentsApi } from '../../agent/runtimes/attachments/api.ts';
import type { Attachment } from '../../agent/runtimes/attachments/schemas.ts';
import { ApiClient } from '../../agent/platform/api/client.ts';
import { signalDaemon } from '../netns/support/cluster.ts';
import { findProgram } from '../programs.ts';
import { DOCKER, Engine, imageArchive } from './engine.ts';

type Runtime =
  | 'podman5'
  | 'podman4'
  | 'podman3'
  | 'nomad'
  | 'keepalived'
  | 'openssh'
  | 'wireguard'
  | 'dnsmasq'
  | 'knot'
  | 'musl'
  | 'registry';

const ROOT = fileURLToPath(PROGRAM_ROOT);
/** The images that the documents name. A container of them serves its host name over HTTP. */
const IMAGE_NAMES = ['my-server:latest', 'my-server:1', 'busybox:latest'].map(
  (name) => `docker.io/library/${name}`,
);
const SERVER = 'mkdir -p /www && busybox hostname >/www/index.html && exec httpd -f -p 80 -h /www';

const MOUNT_SCRIPT = `
set -e
scratch=$1
mount -t tmpfs tmpfs "$scratch"
for directory in /etc /opt /usr/local; do
  mkdir -p "$scratch/upper$directory" "$scratch/work$directory"
  mount -t overlay overlay -o "lowerdir=$directory,upperdir=$scratch/upper$directory,workdir=$scratch/work$directory" "$directory"
done
mount -t tmpfs tmpfs /var/lib
mount -t tmpfs tmpfs /dev/shm
rm -rf /etc/resolv.conf /etc/cni /etc/containers /etc/containerd /etc/docker/* /opt/cni
mkdir -p /etc/cni/net.d
echo 'nameserver 127.0.0.1' >/etc/resolv.conf
sysctl -qw net.ipv4.ip_forward=1 net.ipv6.conf.all.forwarding=1
`;

/** The directory into which the test runner has unpacked a runtime. */
export function runtimeDirectory(name: Runtime): string {
  return join(ROOT, '.cache', name, 'bin');
}

/** Why the runtime cannot run; undefined if it can. */
export function runtimeProblem(name: Runtime): string | undefined {
  if (existsSync(runtimeDirectory(name))) return undefined;
  const isToolMissing = (name === 'nomad' || name === 'podman3') && findProgram('micromamba') === undefined;
  return isToolMissing
    ? `${name} comes from conda-forge, and micromamba is not installed`
    : `the test runner has not unpacked ${name} into .cache`;
}

/** A command that fetches a page 24 times in a container, and prints each distinct response once. */
export function backendsOf(exec: string, name: string): string {
  return `${exec} sh -c 'for i in $(busybox seq 24); do timeout 3 wget -qO- ${name} || echo failed; done' | sort -u | xargs`;
}

export class RuntimeHost {
  readonly engine: Engine;
  /** The control group below which the host's containers must be, so that the test bed removes theirs. */
  readonly cgroup: string;
  /** An archive of the images, for `load` or `import`. */
  readonly images: string;
  readonly #bin: string;
  readonly #daemons: Daemon[];
  #daemonArgs: readonly string[] = [];
  #daemonOptions: DaemonOptions = {};

  private constructor(engine: Engine, daemons: Daemon[]) {
    const { host } = engine;
    this.engine = engine;
    this.#daemons = daemons;
    this.#bin = join(host.scratch, 'bin');
    this.cgroup = host.testbed.namespaceName(`${host.name}-runtime`);
    host.testbed.record.addCgroup(this.cgroup);
    this.images = imageArchive(join(host.scratch, 'images'), IMAGE_NAMES, ['sh', '-c', SERVER]);
  }

  /**
   * Installs the plugins and starts overlayd, which is added to `daemons`. With `hasDocker`, it starts
   * dockerd too.
   */
  static async start(
    host: Host,
    daemons: Daemon[],
    hasDocker = false,
    args: readonly string[] = [],
    { wrapper = [], ...options }: DaemonOptions = {},
  ): Promise<RuntimeHost> {
    const engine = await Engine.hold(host);
    const mounts = join(host.scratch, 'mounts');
    mkdirSync(mounts);
    runNow(engine.inside(['sh', '-c', MOUNT_SCRIPT, 'sh', mounts]));
    const self = new RuntimeHost(engine, daemons);
    self.#daemonArgs = args;
    self.#daemonOptions = { ...options, wrapper: [...engine.wrapper, ...wrapper] };
    if (hasDocker)
      self.#daemonArgs = [
        ...args,
        '--docker-socket',
        engine.socket,
        '--docker-plugin',
        '/run/docker/plugins/overlayd.sock',
        '--docker-networks',
        'on',
      ];
    const { socket } = self.startDaemon();
    self.addCommand(
      'overlayd',
      `OVERLAYD_SOCKET='${socket}' exec '${process.execPath}' '${ROOT}build/agent/main.js' "$@"`,
    );
    await self.sh('overlayd plugins install');
    await self.daemon.ready();
    if (hasDocker) await self.#startDocker();
    return self;
  }

  get host(): Host {
    return this.engine.host;
  }

  get daemon(): Daemon {
    return this.#daemons.findLast(({ host }) => host === this.host)!;
  }

  startDaemon(): Daemon {
    this.#daemons.push(this.host.startDaemon({ ...this.#daemonOptions, args: this.#daemonArgs }));
    return this.daemon;
  }

  /** The daemon is a child of nsenter, and dies with it. */
  async killDaemon(): Promise<void> {
    await this.daemon.stop('SIGKILL');
    await until(`${this.host.name}: overlayd is gone`, 10_000, () =>
      this.daemon.status().then(
        () => false,
        () => true,
      ),
    );
  }

  async stopDaemon(): Promise<void> {
    const { process: nsenter } = this.daemon;
    signalDaemon(this.daemon, 'SIGTERM');
    await until(`${this.host.name}: overlayd ends`, 30_000, () => !nsenter.running);
  }

  attachments(): Promise<Attachment[]> {
    return new ApiClient(this.daemon.socket).ask(attachmentsApi.list);
  }

  /** Makes a shell script available as a command of `sh` and `spawn`. */
  addCommand(name: string, script: string): void {
    mkdirSync(this.#bin, { recursive: true });
    writeFileSync(join(this.#bin, name), `#!/bin/sh\n${script}\n`, { mode: 0o755 });
  }

  writeFile(file: string, text: string): void {
    mkdirSync(dirname(this.engine.path(file)), { recursive: true });
    writeFileSync(this.engine.path(file), text);
  }

  /**
   * Runs a command line that must succeed in the host's scratch directory, and returns its trimmed output.
   */
  async sh(line: string): Promise<string> {
    const { status, stdout, stderr } = await run(this.#shell(line), 60_000);
    if (status !== 0) throw new Error(`${this.host.name}: ${line}: ${stdout}${stderr}`);
    return stdout.trim();
  }

  /** Repeats a command line until it prints `expected`. It may fail until then. */
  async untilPrints(line: string, expected: string | RegExp): Promise<void> {
    let last = '';
    await until(line, 20_000, async () => {
      last = await this.sh(line).catch((error: Error) => error.message);
      return typeof expected === 'string' ? last === expected : expected.test(last);
    }).catch((error: Error) => {
      throw new Error(`${error.message}; expected ${String(expected)}, but got: ${last}`);
    });
  }

  spawn(line: string): Background {
    return new Background(this.#shell(`exec ${line}`), join(this.host.scratch, `${line.split(' ')[0]}.log`));
  }

  /** The argv that runs a command on this host, with the commands of `addCommand`. */
  command(argv: readonly string[]): string[] {
    const path = `PATH=${this.#bin}:${process.env['PATH']}`;
    const command = ['env', '-C', this.host.scratch, path, ...argv];
    return this.engine.inside(['setpriv', '--pdeathsig', 'KILL', '--', ...command]);
  }

  #shell(line: string): string[] {
    return this.command(['sh', '-c', line]);
  }

  async #startDocker(): Promise<void> {
    await this.engine.startDockerd();
    await this.engine.docker('load', '-i', this.images);
    this.addCommand('docker', `exec '${DOCKER}' -H 'unix://${this.engine.socket}' "$@"`);
  }
}
