/**
 * Two hosts that have only systemd, Docker and a copy of the Debian package, for the commands that a document
 * gives with the prompts `a#` and `b#`.
 */
import { mkdirSync, readFileSync, writeFileSync } from 'node:fs';
import { dirname, join } from 'node:path';
import { fileURLToPath } from 'node:url';
import type { Test } from 'tap';
import { run, until } from '../../agent/clients/demo/process.ts';
import { testbedProblem } from '../../agent/clients/demo/testbed.ts';
import { PROGRAM_ROOT } from '../../agent/platform/base/program-root.ts';
import { testbedFor } from '../netns/support/cluster.ts';
import { missing } from '../netns/support/guard.ts';
import { SystemdHost, systemdProblem } from '../netns/support/hosts/systemd-host.ts';
import type { Disk } from '../netns/support/hosts/systemd-host.ts';
import { DOCKER, dockerUnit } from './docker-unit.ts';
import { commandsIn } from './documented.ts';
import { engineProblem } from './engine.ts';
import type { Shell } from './terminal.ts';

export type HostName = 'a' | 'b';

const WAIT_MS = 180_000;
const BUILD_PACKAGE = fileURLToPath(new URL('packaging/deb.sh', PROGRAM_ROOT));
export const IMPORT_BUSYBOX = `cd "$(mktemp -d)" && mkdir bin && cp "$(command -v busybox)" bin &&
  for name in httpd mkdir ping sh sleep wget; do ln -s busybox bin/$name; done && tar -c bin | docker import - busybox`;
/** Like the official image, this one runs nginx in the foreground with the files of conf.d. */
export const IMPORT_NGINX = `cd "$(mktemp -d)" && mkdir -p etc/nginx/conf.d run var/lib/nginx var/log/nginx &&
  cp -L --parents /etc/passwd /etc/group /usr/sbin/nginx $(ldd /usr/sbin/nginx | grep -o '/[^ ]*') . &&
  echo 'daemon off; events {} http { include /etc/nginx/conf.d/*.conf; }' >etc/nginx/nginx.conf &&
  echo 'server { listen 80; return 200 "Hello"; }' >etc/nginx/conf.d/default.conf &&
  chmod 755 . && tar -c . | docker import -c 'CMD ["/usr/sbin/nginx"]' - nginx`;
/**
 * A host's disk begins as a copy of this machine's. A container image forbids packages to start services,
 * which a real host does not. The package lists would only cost time.
 */
const PREPARE_DISK = 'rm -rf /usr/sbin/policy-rc.d /var/lib/apt/lists/*Packages*';
/** Debian has Compose as a program of its own. */
const DOCKER_FUNCTION =
  'docker() { if [ "$1" = compose ]; then shift; docker-compose "$@"; else command docker "$@"; fi; }';

export function bareHostsProblem(): string | undefined {
  return (
    testbedProblem()?.message ??
    engineProblem() ??
    systemdProblem() ??
    missing(['apt', 'dpkg-deb', 'busybox'])
  );
}

/** `script` is the deb.sh of this checkout or of a release. */
export async function buildPackage(directory: string, script = BUILD_PACKAGE): Promise<void> {
  const built = await run(['env', 'DPKG_DEB_COMPRESSOR_TYPE=none', script, directory], 600_000);
  if (built.status !== 0) throw new Error(`${script}: ${built.stderr}`);
}

/** `provide` writes the files of which each host gets a copy. Another system must have its own Docker. */
export async function startBareHosts(
  t: Test,
  provide = buildPackage,
  disk: Disk = true,
): Promise<Record<HostName, SystemdHost>> {
  const start = await bareHostStarter(t, provide, disk);
  return { a: await start('a'), b: await start('b') };
}

/** Returns a function that starts a host with this host name. All its hosts share one test bed. */
export async function bareHostStarter(
  t: Test,
  provide = buildPackage,
  disk: Disk = true,
): Promise<(name: string) => Promise<SystemdHost>> {
  const { testbed } = testbedFor(t);
  const packages = t.testdir();
  await provide(packages);
  const isThisMachine = disk === true;
  return async (name) => {
    const units = { 'network-online.target': '', 'docker.service': dockerUnit() };
    const host = await SystemdHost.start(testbed.addHost(), () => (isThisMachine ? units : {}), disk);
    t.teardown(() => host.close());
    await run(['cp', '-r', `${packages}/.`, host.directory], 120_000);
    if (isThisMachine) await shell(host, PREPARE_DISK);
    await shell(host, `nsenter -t 1 -u hostname ${name} && systemctl start docker && ${IMPORT_BUSYBOX}`);
    return host;
  };
}

/**
 * Runs a command line that must succeed, and returns its output. The carriage returns of apt would break the
 * TAP stream.
 */
export async function shell(host: SystemdHost, line: string): Promise<string> {
  // With /usr/bin in front, a distribution's old Node.js would hide the one in /usr/local/bin.
  const path = dirname(DOCKER) === '/usr/bin' ? '$PATH' : `${dirname(DOCKER)}:$PATH`;
  const script = `PATH=${path}; ${DOCKER_FUNCTION}; cd ${host.directory}; ${line}`;
  const { status, stdout, stderr } = await run(host.inside(['sh', '-c', script]), 300_000, 'y\n');
  if (status !== 0) throw new Error(`${line}: ${stdout}${stderr}`.replaceAll('\r', ''));
  return stdout;
}

export function shellOf(host: SystemdHost): Shell {
  return {
    save: (name, text) => save(host, name, text),
    must: async (line) => ({ stdout: await shell(host, line) }),
  };
}

/** The output of a command line that may fail, including its standard error. */
export function outputOf(host: SystemdHost, line: string): Promise<string> {
  return shell(host, `{ ${line}; } 2>&1 || true`);
}

/** Repeats a command line until its output matches. */
export function untilPrinted(host: SystemdHost, line: string, promised: RegExp): Promise<void> {
  return untilOutputMatches(line, promised, WAIT_MS, () => outputOf(host, line));
}

/** Like `untilPrinted`, for any machine. `attempt` runs the command line, and returns its output. */
export async function untilOutputMatches(
  line: string,
  promised: RegExp,
  waitMs: number,
  attempt: () => Promise<string>,
): Promise<void> {
  let output = '';
  await until(line, waitMs, async () => promised.test((output = await attempt()))).catch(() => {
    throw new Error(`${line}: expected ${promised}, but got: ${output}`);
  });
}

/** Writes a file below the directory in which `shell` runs. */
export function save({ directory }: SystemdHost, name: string, text: string): void {
  mkdirSync(dirname(join(directory, name)), { recursive: true });
  writeFileSync(join(directory, name), text);
}

/** The commands of a document whose prompts are `a#` and `b#`. */
export function promptedCommands(document: string): (readonly [host: HostName, line: string])[] {
  const commands = commandsIn(readFileSync(new URL(document, PROGRAM_ROOT), 'utf8'));
  return commands.flatMap(([name, line]) => (name === 'a' || name === 'b' ? [[name, line] as const] : []));
}
