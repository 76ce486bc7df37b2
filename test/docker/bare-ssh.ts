/** OpenSSH for the hosts of bare-hosts.ts. Each host has a disk of its own, and so its own /root/.ssh. */
import { appendFileSync, mkdirSync, readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import type { SystemdHost } from '../netns/support/hosts/systemd-host.ts';
import { shell } from './bare-hosts.ts';
import type { HostName } from './bare-hosts.ts';
import { runtimeDirectory, runtimeProblem } from './runtime-host.ts';

const TOOLS = runtimeDirectory('openssh');

export const sshProblem = (): string | undefined => runtimeProblem('openssh');

/**
 * Lets root on every host log in to the servers. Each sshd ends with the systemd of its host.
 *
 * The login shell is sh, because bash would run this machine's .bashrc. If that is slow, a home's router
 * forgets the idle connection.
 */
export async function startSsh(
  hosts: readonly SystemdHost[],
  servers: readonly SystemdHost[],
): Promise<void> {
  const keys = join(hosts[0]!.directory, 'keys');
  mkdirSync(keys);
  await shell(
    hosts[0]!,
    `for name in host user; do ${TOOLS}/ssh-keygen -q -t ed25519 -N '' -f keys/$name; done`,
  );
  const read = (name: string): string => readFileSync(join(keys, name), 'utf8');
  const files = {
    id_ed25519: read('user'),
    authorized_keys: read('user.pub'),
    host_key: read('host'),
    known_hosts: `* ${read('host.pub')}`,
    config: '',
  };
  for (const host of hosts) {
    await shell(host, 'rm -rf /root/.ssh && mkdir -m 700 /root/.ssh');
    for (const [name, text] of Object.entries(files))
      writeFileSync(host.path(`/root/.ssh/${name}`), text, { mode: 0o600 });
    writeFileSync(host.path('/usr/local/bin/ssh'), `#!/bin/sh\nexec ${TOOLS}/ssh "$@"\n`, { mode: 0o755 });
  }
  for (const server of servers)
    await shell(
      server,
      `{ id sshd || useradd -r sshd; } && usermod -p '*' -s /bin/sh root && mkdir -p /run/sshd &&
        ${TOOLS}/sshd -f /dev/null -h /root/.ssh/host_key -E /run/sshd.log`,
    );
}

/** Makes "ssh b" work on host a, and gives only that host the program `compose` as Docker's plugin. */
export async function prepareDeploying(
  { a, b }: Readonly<Record<HostName, SystemdHost>>,
  compose: string,
): Promise<void> {
  await startSsh([a, b], [b]);
  appendFileSync(a.path('/etc/hosts'), `${b.host.ipv4} b\n`);
  await shell(a, `install -D '${compose}' /usr/local/lib/docker/cli-plugins/docker-compose`);
}
