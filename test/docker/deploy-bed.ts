/**
 * Docker hosts a, b, c and so on with a real sshd each, and a machine outside their cluster.
 *
 * Each machine has its own /etc, /run and /var/lib. The home directories are under /run, so no machine sees
 * the projects of another. A login finds only overlayd and Docker's client, with the default sockets.
 */
import { mkdirSync, readFileSync, symlinkSync, writeFileSync } from 'node:fs';
import { dirname, join } from 'node:path';
import { fileURLToPath } from 'node:url';
import type { Test } from 'tap';
import { Background, run, runNow, until } from '../../agent/clients/demo/process.ts';
import type { Finished } from '../../agent/clients/demo/process.ts';
import { testbedProblem } from '../../agent/clients/demo/testbed.ts';
import { PROGRAM_ROOT } from '../../agent/platform/base/program-root.ts';
import { DEFAULT_SOCKET } from '../../agent/platform/config/defaults.ts';
import type { BedOwner } from '../netns/support/cluster.ts';
import { COMPOSE_2, NEWEST_COMPOSE, composeProblem } from '../netns/support/commands/compose-shell.ts';
import { rootTest } from '../netns/support/guard.ts';
import { findProgram } from '../programs.ts';
import { DriverHosts } from './driver-hosts.ts';
import type { DriverOptions } from './driver-hosts.ts';
import { DOCKER, Engine, engineProblem } from './engine.ts';
import { runtimeDirectory, runtimeProblem } from './runtime-host.ts';

const NAMES = ['a', 'b', 'c', 'd', 'e'];
const OUTSIDE = 'laptop';
const COMMAND_MS = 180_000;
const OPENSSH = runtimeDirectory('openssh');
/** The PATH of a login. */
export const LOGIN_BIN = '/run/bin';
export const SSH_DIRECTORY = '/run/home/root/.ssh';

/** The user "admin" may use Docker and the daemon, and "guest" neither. Both have the key of root. */
const MACHINE_SCRIPT = `
set -e
scratch=$1 program=$2 node=$3 keys=$4 hosts=$5
mkdir -p /run/etc/upper /run/etc/work /run/host /run/program /run/sshd ${LOGIN_BIN} ${dirname(DEFAULT_SOCKET)}
chmod 755 /run
mount -t overlay overlay -o lowerdir=/etc,upperdir=/run/etc/upper,workdir=/run/etc/work /etc
mount -t tmpfs -o mode=755 tmpfs /var/lib
rm -rf /etc/resolv.conf /etc/hosts /etc/ssh /etc/overlayd /etc/docker/*
echo 'nameserver 127.0.0.1' >/etc/resolv.conf
printf '127.0.0.1 localhost\\n%s\\n' "$hosts" >/etc/hosts
cat >/etc/passwd <<END
root:*:0:0::/run/home/root:/bin/sh
sshd:*:990:990::/run/sshd:/bin/false
admin:*:1000:1000::/run/home/admin:/bin/sh
guest:*:1001:1001::/run/home/guest:/bin/sh
END
printf 'root:x:0:\\nadmin:x:1000:\\nguest:x:1001:\\ndocker:x:999:admin\\n' >/etc/group
printf '%s:*:::::::\\n' root admin guest >/etc/shadow
for user in root admin guest; do
  mkdir -p /run/home/$user
  cp -r "$keys" /run/home/$user/.ssh
  chown -R $user: /run/home/$user
done

# Other users than root may be unable to enter the directories above these.
mount --bind "$scratch" /run/host
mount --bind "$program" /run/program
touch /run/node
mount --bind "$node" /run/node
ln -s /run/host/docker/d.sock /run/docker.sock
ln -s /run/host/overlayd.sock ${DEFAULT_SOCKET}
for socket in /run/docker.sock ${DEFAULT_SOCKET}; do
  if [ -S $socket ]; then chgrp docker $socket && chmod 660 $socket; fi
done
printf '#!/bin/sh\\nexec /run/node /run/program/build/agent/main.js "$@"\\n' >${LOGIN_BIN}/overlayd
chmod 755 ${LOGIN_BIN}/overlayd
`;
const SSHD_OPTIONS = [
  `SetEnv=PATH=${LOGIN_BIN}`,
  'DisableForwarding=yes',
  'PermitUserEnvironment=yes',
  'PidFile=/run/sshd.pid',
];

/** Runs `body`, or skips (or fails) it where the bed cannot run. */
export function deployTest(name: string, body: (t: Test) => Promise<void>): void {
  const problem =
    testbedProblem()?.message ??
    engineProblem() ??
    runtimeProblem('openssh') ??
    composeProblem([COMPOSE_2, NEWEST_COMPOSE]);
  rootTest(name, problem, body);
}

export class DeployBed {
  readonly hosts: DriverHosts;
  readonly #machines: ReadonlyMap<string, Engine>;

  private constructor(hosts: DriverHosts, outside: Engine) {
    this.hosts = hosts;
    this.#machines = new Map([...hosts.engines, outside].map((engine) => [engine.host.name, engine]));
  }

  static async start(t: BedOwner, options: DriverOptions): Promise<DeployBed> {
    const args = ['--docker-networks', 'on', ...(options.args ?? [])];
    const hosts = await DriverHosts.start(t, { names: NAMES, ...options, args });
    const outside = await Engine.hold(hosts.testbed.addHost(OUTSIDE));
    const bed = new DeployBed(hosts, outside);

    const keys = makeKeys(hosts.testbed.scratch);
    const names = hosts.engines.map(({ host }) => `${host.ipv4} ${host.name}`).join('\n');
    for (const engine of bed.#machines.values()) {
      const values = [engine.host.scratch, fileURLToPath(PROGRAM_ROOT), process.execPath, keys, names];
      runNow(engine.inside(['sh', '-c', MACHINE_SCRIPT, 'sh', ...values]));
      symlinkSync(findProgram(DOCKER) ?? DOCKER, engine.path(`${LOGIN_BIN}/docker`));
    }
    await Promise.all(hosts.engines.map(({ host }) => bed.startSshd(host.name)));
    return bed;
  }

  /** The namespaces of a host, or of "laptop", which has no Docker. */
  engine(name: string): Engine {
    const engine = this.#machines.get(name);
    if (engine === undefined) throw new Error(`the bed has no machine ${name}`);
    return engine;
  }

  /** A new shell of root with an empty project, by default on the machine outside the cluster. */
  shell({ on = OUTSIDE, compose = NEWEST_COMPOSE, project = 'shop' }: ShellOptions = {}): DeployShell {
    return new DeployShell(this.engine(on), compose, project);
  }

  /** Runs a line that must succeed as root on a machine, with this machine's programs. Trims the output. */
  async sh(name: string, line: string): Promise<string> {
    const { status, stdout, stderr } = await run(this.engine(name).inside(['sh', '-c', line]));
    if (status !== 0) throw new Error(`${name}: ${line}: ${stdout}${stderr}`);
    return stdout.trim();
  }

  async startSshd(name: string): Promise<void> {
    const options = SSHD_OPTIONS.map((option) => `-o${option}`).join(' ');
    const sshd = `${OPENSSH}/sshd -f /dev/null -h ${SSH_DIRECTORY}/host_key -E /run/sshd.log ${options}`;
    await this.sh(name, `rm -f /run/sshd.pid && ${sshd}`);
    await until(`sshd listens on ${name}`, 10_000, () =>
      this.sh(name, 'cat /run/sshd.pid').catch(() => undefined),
    );
  }

  /** Refuses new logins. Those that exist go on. */
  async stopSshd(name: string): Promise<void> {
    await this.sh(name, 'kill $(cat /run/sshd.pid) && while [ -e /run/sshd.pid ]; do sleep 0.05; done');
  }
}

interface ShellOptions {
  /** The name of the machine. */
  readonly on?: string;
  /** The program of Compose. */
  readonly compose?: string;
  /** The name of the project's directory. */
  readonly project?: string;
}

let shells = 0;
let backgrounds = 0;

/** A user's shell in the directory of a project, with overlayd, ssh, `docker compose` and busybox. */
export class DeployShell {
  /** The paths on the shell's machine. `temporary` is its TMPDIR, and `bin` the start of its PATH. */
  readonly directory: string;
  readonly temporary: string;
  readonly bin: string;
  readonly #engine: Engine;
  readonly #environment: readonly string[];

  constructor(engine: Engine, compose: string, project: string) {
    const home = `/run/home/user${++shells}`;
    const plugins = join(home, '.docker', 'cli-plugins');
    this.#engine = engine;
    this.directory = join(home, project);
    this.temporary = join(home, 'tmp');
    this.bin = join(home, 'bin');
    for (const path of [this.directory, this.temporary, this.bin, plugins])
      mkdirSync(engine.path(path), { recursive: true });

    runNow(engine.inside([findProgram('busybox')!, '--install', '-s', this.bin]));
    writeFileSync(engine.path(join(this.bin, 'ssh')), `#!/bin/sh\nexec '${OPENSSH}/ssh' "$@"\n`, {
      mode: 0o755,
    });
    symlinkSync(compose, engine.path(join(plugins, 'docker-compose')));
    this.#environment = [
      `PATH=${this.bin}:${LOGIN_BIN}`,
      `HOME=${home}`,
      `TMPDIR=${this.temporary}`,
      'USER=root',
    ];
  }

  /** The path under which the test finds a file of the project. */
  path(name: string): string {
    return this.#engine.path(join(this.directory, name));
  }

  save(name: string, text: string): void {
    mkdirSync(dirname(this.path(name)), { recursive: true });
    writeFileSync(this.path(name), text);
  }

  read(name: string): string {
    return readFileSync(this.path(name), 'utf8');
  }

  run(line: string, input?: string): Promise<Finished> {
    return run(this.#argv(line), COMMAND_MS, input);
  }

  /** Runs a command line that must succeed. */
  async must(line: string, input?: string): Promise<Finished> {
    const done = await this.run(line, input);
    if (done.status !== 0) throw new Error(`${line}: ${done.stdout}${done.stderr}`);
    return done;
  }

  /** Starts one command. `kill` sends a signal to that command alone. */
  spawn(command: string): { process: Background; kill: (signal: string) => Promise<unknown> } {
    const pidFile = `${this.bin}/${++backgrounds}.pid`;
    const process = new Background(this.#argv(`echo $$ >${pidFile}; exec ${command}`));
    return { process, kill: (signal) => this.must(`kill -${signal} $(cat ${pidFile})`) };
  }

  #argv(line: string): string[] {
    const command = ['env', '-i', '-C', this.directory, ...this.#environment, '/bin/sh', '-c', line];
    // Without a session of its own, ssh would prompt on the terminal of whoever runs the tests.
    return this.#engine.inside(['setpriv', '--pdeathsig', 'KILL', '--', 'setsid', ...command]);
  }
}

/** Returns a directory to copy to ~/.ssh. All hosts have the same key. */
function makeKeys(scratch: string): string {
  const keys = join(scratch, 'keys');
  mkdirSync(keys, { mode: 0o700 });
  const publicKey = (name: string): string => {
    runNow([`${OPENSSH}/ssh-keygen`, '-q', '-t', 'ed25519', '-N', '', '-f', join(keys, name)]);
    return readFileSync(join(keys, `${name}.pub`), 'utf8');
  };
  writeFileSync(join(keys, 'authorized_keys'), publicKey('id_ed25519'));
  writeFileSync(join(keys, 'known_hosts'), `* ${publicKey('host_key')}`);
  // The default key exchange costs a tenth of a second of CPU time.
  writeFileSync(join(keys, 'config'), 'KexAlgorithms curve25519-sha256\n');
  return keys;
}
