/**
 * Provides the programs that tests need. The quick suite's few tools and the container runtimes are unpacked
 * into the cache directory. Everything else has to be installed, which happens only on request.
 */
import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { existsSync, renameSync, rmSync } from 'node:fs';
import { delimiter, join } from 'node:path';
import { findRights, tryTestbed } from '../../agent/clients/demo/rights.js';
import { findProgram } from '../programs.ts';
import { CACHED_PROGRAMS, programsOf } from './cached-programs.ts';
import { say } from './report.ts';
import { isPortable, isUnit } from './suites.ts';
import type { Job, Variant } from './suites.ts';

/** The Debian package of each program, or of a file that it installs. */
type Packages = Readonly<Record<string, string>>;

const QUICK_PACKAGES: Packages = {
  ip: 'iproute2',
  tc: 'iproute2',
  iptables: 'iptables',
  ping: 'iputils-ping',
  sysctl: 'procps',
  pgrep: 'procps',
};

const ALL_PACKAGES: Packages = {
  ...QUICK_PACKAGES,
  'ansible-playbook': 'ansible-core',
  busybox: 'busybox-static',
  capsh: 'libcap2-bin',
  cc: 'gcc',
  chromium: 'chromium',
  conntrack: 'conntrack',
  curl: 'curl',
  'dbus-daemon': 'dbus',
  dig: 'bind9-dnsutils',
  dnf: 'dnf',
  'docker-compose': 'docker-compose',
  dockerd: 'docker.io',
  ethtool: 'ethtool',
  firewalld: 'firewalld',
  fish: 'fish',
  git: 'git',
  go: 'golang-go',
  haproxy: 'haproxy',
  iperf3: 'iperf3',
  'mkfs.ext4': 'e2fsprogs',
  nft: 'nftables',
  nginx: 'nginx',
  pg_ctlcluster: 'postgresql',
  promtool: 'prometheus',
  'redis-server': 'redis-server',
  rpmbuild: 'rpm',
  serf: 'serf',
  socat: 'socat',
  tcpdump: 'tcpdump',
  tshark: 'tshark',
  ufw: 'ufw',
  wrk: 'wrk',
  zsh: 'zsh',
  '/usr/include/stdio.h': 'libc6-dev',
  '/lib/systemd/systemd': 'systemd',
  '/usr/share/gocode/src/github.com/hashicorp/memberlist': 'golang-github-hashicorp-memberlist-dev',
};

/** The variables that select the programs and the data path of a variant. */
export type Toolchain = NodeJS.ProcessEnv;

/**
 * Provides all programs that the jobs need. A variant whose programs could not be fetched has no toolchain.
 */
export async function provideTools(
  jobs: readonly Job[],
  { cache, mayInstall, signal }: { cache: string; mayInstall: boolean; signal?: AbortSignal },
): Promise<Map<Variant | undefined, Toolchain | undefined>> {
  if (mayInstall || !jobs.every(isPortable)) await provideSystemPackages(mayInstall);
  if (!signal?.aborted && !jobs.every(isUnit)) await provideQuickTools(cache);
  if (!signal?.aborted) await provideRuntimes(jobs, cache);
  const toolchains = new Map<Variant | undefined, Toolchain | undefined>();
  for (const variant of new Set(jobs.map((job) => job.variant)))
    if (!signal?.aborted) toolchains.set(variant, await toolchainOf(variant, cache));
  return toolchains;
}

/** Installs the missing packages if that is allowed, and otherwise prints the command that does. */
async function provideSystemPackages(mayInstall: boolean): Promise<void> {
  const packages = missingOf(ALL_PACKAGES);
  if (packages.length === 0) return;
  if (mayInstall && process.getuid?.() === 0) {
    say(`Installing ${packages.join(' ')}. Their services stay stopped and disabled.`);
    if (await succeeds('test/runner/install-packages.sh', packages)) return;
  }
  say(
    'Some tests need packages that are not installed. As root, run "npm run test:full -- --install", which',
  );
  say('keeps their services stopped and disabled, or install them yourself:');
  say(`  apt-get install --no-install-recommends ${packages.join(' ')}`);
}

/**
 * Unpacks the tools that the quick suite's real daemons need and this machine lacks, and adds them to PATH.
 */
async function provideQuickTools(cache: string): Promise<void> {
  const packages = missingOf(QUICK_PACKAGES);
  if (packages.length === 0 || findProgram('apt-get') === undefined) return;
  const { obstacle } = findRights();
  if (obstacle !== undefined && obstacle.cause !== 'program') return;

  const directory = join(cache, 'tools', packages.join('+'));
  if (await fetched(directory, packages.join(', '), 'test/runner/unpack-packages.sh', packages))
    process.env['PATH'] = `${process.env['PATH']}${delimiter}${directory}/bin`;
}

/** A test whose runtime could not be fetched finds no directory for it, and is skipped with that reason. */
async function provideRuntimes(jobs: readonly Job[], cache: string): Promise<void> {
  if (tryTestbed() !== undefined) return;
  const needed = new Set(jobs.flatMap(({ file }) => programsOf('.', file)));
  for (const { name, what, script, args, newestFile = '' } of CACHED_PROGRAMS) {
    if (!needed.has(name)) continue;
    // An earlier version of the script has unpacked fewer programs.
    if (!existsSync(join(cache, name, newestFile)))
      rmSync(join(cache, name), { recursive: true, force: true });
    await fetched(join(cache, name), what, `test/runner/${script}`, args);
  }
}

/** Returns undefined if the variant's programs could not be fetched. */
async function toolchainOf(variant: Variant | undefined, cache: string): Promise<Toolchain | undefined> {
  if (variant === 'assistants') return { OVERLAYD_WORKERS: '3', OVD_HAND_OVER: 'all' };
  if (variant !== 'docker-newest') return {};
  const directory = join(cache, variant);
  if (!(await fetched(directory, 'the newest Docker', 'test/runner/newest-engine.sh'))) return undefined;
  const [bin, sbin] = [`${directory}/unpacked/usr/bin`, `${directory}/unpacked/usr/sbin`];
  return { PATH: [bin, sbin, process.env['PATH']].join(delimiter), OVERLAYD_TEST_DOCKER: `${bin}/docker` };
}

function missingOf(packages: Packages): string[] {
  const isThere = (name: string): boolean =>
    name.startsWith('/') ? existsSync(name) : findProgram(name) !== undefined;
  return Object.entries(packages).flatMap(([name, debianPackage]) => (isThere(name) ? [] : debianPackage));
}

/**
 * The script fills a temporary directory, its last argument, so that an interrupted download is never used.
 */
export async function fetched(
  directory: string,
  what: string,
  script: string,
  args: string[] = [],
): Promise<boolean> {
  if (existsSync(directory)) return true;
  say(`Unpacking ${what} into ${directory}. Nothing is installed.`);
  const partial = `${directory}.partial`;
  rmSync(partial, { recursive: true, force: true });
  if (!(await succeeds(script, [...args, partial]))) {
    say(`Could not fetch ${what}, so the tests that depend on it are skipped.`);
    return false;
  }
  renameSync(partial, directory);
  return true;
}

async function succeeds(script: string, args: readonly string[]): Promise<boolean> {
  const [status] = (await once(spawn(script, args, { stdio: ['ignore', 1, 2] }), 'exit')) as [number | null];
  return status === 0;
}
