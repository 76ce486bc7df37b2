/**
 * Lists the programs that the test runner unpacks into .cache/NAME, and finds out which of them a test file
 * needs. A new machine has only the programs of the files that it runs, so the needs are read from the
 * sources instead of being listed by hand.
 */
import { readFileSync } from 'node:fs';
import { join } from 'node:path';
import { imports } from './suites.ts';

/** The container runtimes besides Docker, virtual machines, and other large programs. */
export const CACHED_PROGRAMS = [
  { name: 'podman5', what: 'Podman 5', script: 'podman5.sh', args: [], newestFile: 'bin/aardvark-dns' },
  { name: 'podman3', what: 'Podman 3', script: 'podman3.sh', args: [] },
  {
    name: 'podman4',
    what: 'Podman 4',
    script: 'unpack-packages.sh',
    args: [
      'podman',
      'conmon',
      'containernetworking-plugins',
      'golang-github-containernetworking-plugin-dnsname',
      'dnsmasq-base',
    ],
    newestFile: 'unpacked/usr/lib/cni/dnsname',
  },
  { name: 'firewalld2', what: 'firewalld 2', script: 'firewalld2.sh', args: [] },
  { name: 'debian13', what: 'Debian 13', script: 'debian13.sh', args: [], newestFile: 'root/usr/sbin/sshd' },
  { name: 'debian13-guest', what: 'Debian 13 with its kernel', script: 'debian13.sh', args: ['--guest'] },
  { name: 'npm-versions', what: 'npm 11 and 12', script: 'npm.sh', args: ['11', '12'] },
  { name: 'sudo', what: 'sudo', script: 'unpack-packages.sh', args: ['sudo'] },
  {
    name: 'selinux',
    what: "Debian's SELinux policy",
    script: 'unpack-packages.sh',
    args: ['policycoreutils', 'selinux-utils', 'selinux-policy-default', 'setools'],
  },
  { name: 'nomad', what: 'Nomad', script: 'nomad.sh', args: [] },
  { name: 'keepalived', what: 'keepalived', script: 'unpack-packages.sh', args: ['keepalived'] },
  {
    name: 'openssh',
    what: 'OpenSSH',
    script: 'unpack-packages.sh',
    args: ['openssh-client', 'openssh-server'],
  },
  {
    name: 'wireguard',
    what: 'WireGuard and dnsmasq',
    script: 'unpack-packages.sh',
    args: ['wireguard-go', 'wireguard-tools', 'dnsmasq-base'],
  },
  { name: 'dnsmasq', what: 'dnsmasq', script: 'unpack-packages.sh', args: ['dnsmasq-base'] },
  { name: 'knot', what: 'Knot DNS', script: 'unpack-packages.sh', args: ['knot'] },
  { name: 'musl', what: 'musl', script: 'unpack-packages.sh', args: ['musl-dev'] },
  { name: 'cni-tools', what: 'cnitool', script: 'cni-tools.sh', args: [] },
  { name: 'kubernetes', what: 'Kubernetes', script: 'kubernetes.sh', args: [], newestFile: 'bin/kubeadm' },
  { name: 'docker-newest', what: 'the newest containerd', script: 'newest-engine.sh', args: [] },
  { name: 'helm', what: 'Helm', script: 'conda-program.sh', args: ['kubernetes-helm=4', 'helm'] },
  { name: 'prometheus', what: 'Prometheus', script: 'conda-program.sh', args: ['prometheus', 'prometheus'] },
  { name: 'traefik', what: 'Traefik', script: 'conda-program.sh', args: ['traefik=3', 'traefik'] },
  { name: 'caddy', what: 'Caddy', script: 'conda-program.sh', args: ['caddy', 'caddy'] },
  { name: 'gitea', what: 'Gitea', script: 'conda-program.sh', args: ['gitea', 'gitea'] },
  {
    name: 'compose2',
    what: 'Compose 2',
    script: 'conda-program.sh',
    args: ['docker-compose=2.26', 'docker-compose'],
  },
  {
    name: 'compose-newest',
    what: 'the newest Compose',
    script: 'conda-program.sh',
    args: ['docker-compose', 'docker-compose'],
  },
  { name: 'guests', what: "Debian's kernels and QEMU", script: 'guests.sh', args: [] },
  {
    name: 'registry',
    what: 'an image registry and skopeo',
    script: 'unpack-packages.sh',
    args: ['docker-registry', 'skopeo'],
  },
  { name: 'trivy', what: 'Trivy', script: 'conda-program.sh', args: ['trivy', 'trivy'] },
  { name: 'actionlint', what: 'actionlint', script: 'conda-program.sh', args: ['actionlint', 'actionlint'] },
];

/** The name in a path, or in a call that returns a path. */
const NAME_IN_PATH = /(?:\.cache\/|\b(?:runtimeDirectory|programPath)\(')([\w-]+)/g;
/** A module with such a call may pass the names in a variable, so each of its strings counts. */
const SKIP_CHECK = /(?<!function )\b(?:runtime|programs)Problem\(/;
const QUOTED_NAME = /'([\w-]+)'/g;

/** The names of the cached programs that a test file or its imported modules use. */
export function programsOf(root: string, file: string): string[] {
  const modules = [...imports(root, file)].filter((module) => !module.startsWith('test/runner/'));
  const names = new Set(modules.flatMap((module) => namesIn(readFileSync(join(root, module), 'utf8'))));
  return CACHED_PROGRAMS.map(({ name }) => name).filter((name) => names.has(name));
}

function namesIn(source: string): string[] {
  const patterns = SKIP_CHECK.test(source) ? [NAME_IN_PATH, QUOTED_NAME] : [NAME_IN_PATH];
  return patterns.flatMap((pattern) => [...source.matchAll(pattern)].map(([, name]) => name!));
}
